"""`federate`, `kubectl` and single-process members, for tests that follow a guide or a runbook."""

import contextlib
import json
import os
import pathlib
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from tests.integration.control_plane_processes import ROOT, process
from tests.integration.federation.processes import Endpoint
from tests.kubectl import KUBECTL
from tests.ports import free_ports

# A `federate` wrapper that creates the federation on free ports.
FEDERATE = """#!/bin/bash
if [ "$1" = init ]; then
  set -- "$@" --secure-port={port} --dns-port={dns}
fi
PYTHONPATH={root} exec {python} -m federation "$@"
"""


@dataclass(frozen=True, slots=True)
class Member:
    endpoint: Endpoint
    running: "subprocess.Popen[bytes]"


@contextlib.contextmanager
def member(home: pathlib.Path) -> Iterator[Member]:
    """Run a single-process cluster with two hollow nodes."""
    home.mkdir()
    kubeconfig = home / "kubeconfig"
    flags = ("--secure-port=0", f"--kubeconfig-out={kubeconfig}", "--hollow-nodes=2")
    with process(home / "log", sys.executable, "-P", "-m", "cluster", *flags) as running:
        deadline = time.monotonic() + 60
        while not kubeconfig.exists():
            assert time.monotonic() < deadline, (home / "log").read_text()
            time.sleep(0.05)
        url = json.loads(kubeconfig.read_text())["clusters"][0]["cluster"]["server"]
        try:
            yield Member(Endpoint(home, url, kubeconfig), running)
        finally:
            running.send_signal(signal.SIGCONT)


@pytest.fixture
def operator(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Endpoint]:
    """Put `federate` and `kubectl` on the PATH with a private home, and yield the federation's endpoint."""
    programs = tmp_path / "bin"
    programs.mkdir()
    federate = programs / "federate"
    port, dns = free_ports(2)
    federate.write_text(FEDERATE.format(port=port, dns=dns, root=ROOT, python=sys.executable))
    federate.chmod(0o755)
    (programs / "kubectl").symlink_to(str(KUBECTL))
    monkeypatch.setenv("PATH", f"{programs}{os.pathsep}{os.environ['PATH']}")
    monkeypatch.setenv("HANSE_HOME", str(tmp_path / "hanse"))
    try:
        yield Endpoint(tmp_path, "", tmp_path / "hanse" / "federations" / "prod" / "kubeconfig")
    finally:
        subprocess.run([str(federate), "stop", "prod"], timeout=60, capture_output=True, check=False)
