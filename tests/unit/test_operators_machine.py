"""Commands behave the same in any shell, and report local file system problems in one line."""

import json
import os
import pathlib
import subprocess
import sys

import pytest
from click.testing import CliRunner

from cluster.cli_support import operator_files
from cluster.cli_support.operator_files import describe_local_error
from provisioner.cli import frame, provision

TELL = """
import json, os, sys
sys.path.insert(0, os.getcwd())
from cluster.process.environment import set_up_process
set_up_process()
streams = [os.readlink(f"/proc/self/fd/{number}") for number in (0, 2)]
print(json.dumps([sys.flags.utf8_mode, f"{os.umask(0):03o}", sys.argv[1], streams]))
"""


def test_encoding_umask_and_streams_are_normalized() -> None:
    shell = {**os.environ, "LC_ALL": "C", "PYTHONUTF8": "0"}

    message = subprocess.run(
        ["sh", "-c", 'umask 077; exec "$@" <&- 2>&-', "sh", sys.executable, "-I", "-c", TELL, "Grüße"],
        env=shell, stdout=subprocess.PIPE, check=True,
    ).stdout  # fmt: skip

    assert json.loads(message) == [1, "022", "Grüße", ["/dev/null", "/dev/null"]]


def test_unusable_home_is_reported_in_one_line_with_fix(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    home, hosts = tmp_path / "a file", tmp_path / "hosts.yaml"
    home.touch()
    hosts.write_text("hosts: [{name: a, address: 192.0.2.1}]\n")
    monkeypatch.setenv("HANSE_HOME", str(home))

    result = CliRunner().invoke(provision, ["cluster", f"--inventory={hosts}"])

    assert result.exit_code == 1
    assert result.stderr.startswith(f"Error: {home} cannot be used: {home}/")
    assert result.stderr.endswith(": Not a directory. Make it a writable directory, or set HANSE_HOME to one.\n")


@pytest.mark.parametrize(
    ("error", "what"),
    [
        (OSError(30, "Read-only file system", "/srv/home/clusters"), "/srv/home cannot be used"),
        (OSError(13, "Permission denied", "/srv"), "/srv/home cannot be used"),
        (OSError(13, "Permission denied", "/etc/kubeconfig"), "/etc/kubeconfig cannot be used"),
        (OSError(28, "No space left on device"), "cannot write to the local disk"),
        (operator_files.NoHomeError("~: this user has no home directory"), "cannot determine the state directory"),
        (OSError(2, "No such file or directory", "/srv/home/x"), ""),
        (OSError(9, "Bad file descriptor"), ""),
    ],
)
def test_local_errors_are_distinguished_from_bugs(error: OSError, what: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HANSE_HOME", "/srv/home")

    reported = describe_local_error(error)

    assert (reported.what if reported else "") == what


def test_closed_output_ends_run_silently(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    monkeypatch.setattr(frame, "is_output_closed", lambda: True)

    with pytest.raises(BrokenPipeError), frame.reported(as_json=True):
        raise ExceptionGroup("two phases were telling", [BrokenPipeError(), BrokenPipeError()])

    assert capsys.readouterr() == ("", "")


def test_other_broken_pipe_is_not_treated_as_closed_output() -> None:
    with pytest.raises(ExceptionGroup), frame.reported(as_json=True):
        raise BrokenPipeError("of a program that was talked to")
