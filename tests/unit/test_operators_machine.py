"""Whatever shell and folders the operator has, a command runs the same, or says in one sentence what is in its way."""

import json
import os
import pathlib
import subprocess
import sys

import pytest
from click.testing import CliRunner

from cluster.cli_support import operator_files
from cluster.cli_support.operator_files import refusal
from provisioner.cli import frame, provision

TELL = """
import json, os, sys
sys.path.insert(0, os.getcwd())
from cluster.process.environment import set_up_process
set_up_process()
streams = [os.readlink(f"/proc/self/fd/{number}") for number in (0, 2)]
print(json.dumps([sys.flags.utf8_mode, f"{os.umask(0):03o}", sys.argv[1], streams]))
"""


def test_text_umask_and_streams_are_the_same_in_every_shell() -> None:
    shell = {**os.environ, "LC_ALL": "C", "PYTHONUTF8": "0"}

    said = subprocess.run(
        ["sh", "-c", 'umask 077; exec "$@" <&- 2>&-', "sh", sys.executable, "-I", "-c", TELL, "Grüße"],
        env=shell, stdout=subprocess.PIPE, check=True,
    ).stdout  # fmt: skip

    assert json.loads(said) == [1, "022", "Grüße", ["/dev/null", "/dev/null"]]


def test_a_home_that_cannot_be_used_is_one_sentence_with_the_way_out(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    home, hosts = tmp_path / "a file", tmp_path / "hosts.yaml"
    home.touch()
    hosts.write_text("hosts: [{name: a, address: 192.0.2.1}]\n")
    monkeypatch.setenv("HANSE_HOME", str(home))

    result = CliRunner().invoke(provision, ["cluster", f"--inventory={hosts}"])

    assert result.exit_code == 1
    assert result.stderr.startswith(f"Error: {home} cannot be used: {home}/")
    assert result.stderr.endswith(
        ": Not a directory. Make it a folder that you may write to, or set HANSE_HOME to one.\n"
    )


@pytest.mark.parametrize(
    ("error", "what"),
    [
        (OSError(30, "Read-only file system", "/srv/home/clusters"), "/srv/home cannot be used"),
        (OSError(13, "Permission denied", "/srv"), "/srv/home cannot be used"),
        (OSError(13, "Permission denied", "/etc/kubeconfig"), "/etc/kubeconfig cannot be used"),
        (OSError(28, "No space left on device"), "something cannot be written on this machine"),
        (operator_files.NoHomeError("~: this user has no home folder"), "there is no place to keep anything"),
        (OSError(2, "No such file or directory", "/srv/home/x"), ""),
        (OSError(9, "Bad file descriptor"), ""),
    ],
)
def test_what_this_machine_refuses_is_told_from_faults_of_ours(
    error: OSError, what: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HANSE_HOME", "/srv/home")

    told = refusal(error)

    assert (told.what if told else "") == what


def test_output_that_nobody_reads_any_more_ends_a_run_without_a_word(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(frame, "is_output_closed", lambda: True)

    with pytest.raises(BrokenPipeError), frame.reported(as_json=True):
        raise ExceptionGroup("two phases were telling", [BrokenPipeError(), BrokenPipeError()])

    assert capsys.readouterr() == ("", "")


def test_a_broken_pipe_elsewhere_is_no_end_of_output() -> None:
    with pytest.raises(ExceptionGroup), frame.reported(as_json=True):
        raise BrokenPipeError("of a program that was talked to")
