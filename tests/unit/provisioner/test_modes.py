"""Files that services read have the required modes, regardless of the local or remote umask."""

import json
import pathlib
import shlex
import struct
import subprocess
import sys

from provisioner.machines.nspawn_process import _escaped
from provisioner.transports import host_agent, ssh


def test_commands_on_a_hardened_host_use_a_standard_umask() -> None:
    query = json.dumps({"id": 1, "op": "run", "argv": ["sh", "-c", "umask"], "stdin": ""}).encode()
    argv = [sys.executable, "-I", host_agent.__file__]

    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, umask=0o077) as helper:
        assert helper.stdin is not None
        assert helper.stdout is not None
        _answer(helper.stdout)  # its greeting
        helper.stdin.write(struct.pack(">I", len(query)) + query)
        helper.stdin.flush()
        message = _answer(helper.stdout)
        helper.stdin.close()

    streamed = shlex.join(ssh.remote_command(["sh", "-c", "umask; cat"], None))
    done = subprocess.run(["sh", "-c", streamed], input=b"whole", capture_output=True, umask=0o077, check=True)
    assert (message["out"], done.stdout) == ("0022\n", b"0022\nwhole")


def _answer(stream: object) -> dict[str, str]:
    header = stream.read(len(host_agent.RECORD_MARK) + 2)
    return json.loads(stream.read(int.from_bytes(header[-2:]))[4:])


def test_colons_in_a_bind_mount_path_are_escaped() -> None:
    assert _escaped(pathlib.Path("/srv/a:b\\c d")) == r"/srv/a\:b\\c d"
