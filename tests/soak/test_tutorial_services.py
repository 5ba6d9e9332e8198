"""The command that runs the tutorial's bucket and test CA."""

import os
import pathlib
import ssl
import subprocess
import sys
import urllib.request
from base64 import b64decode

import pytest
import yaml

from tests.packages import ROOT, call

pytestmark = pytest.mark.timeout(600)


def test_services_run_until_the_command_ends(tmp_path: pathlib.Path) -> None:
    if os.geteuid() != 0:
        pytest.skip("machines need root: run as root")
    argv = [sys.executable, "-m", "tests.tutorial_services", str(tmp_path)]
    with subprocess.Popen(argv, cwd=ROOT, stdout=subprocess.PIPE, text=True) as command:
        try:
            assert "are ready" in command.stdout.readline()
            script = 'set -a; . ./services.env; . ./repository.env; restic --no-cache -r "$REPOSITORY/test" init'
            assert "created restic repository" in call("sh", "-ec", script, cwd=tmp_path)
            issuer = yaml.safe_load((tmp_path / "issuer.yaml").read_text())["spec"]
            https = urllib.request.HTTPSHandler(
                context=ssl.create_default_context(cadata=b64decode(issuer["caBundle"]).decode())
            )
            with urllib.request.build_opener(urllib.request.ProxyHandler({}), https).open(issuer["server"]) as response:
                assert b"newOrder" in response.read()
            second = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, check=False)
            assert (second.returncode, "already has repository.env" in second.stderr) == (1, True)
        finally:
            command.terminate()
    assert (command.returncode, list(tmp_path.iterdir())) == (0, [])
