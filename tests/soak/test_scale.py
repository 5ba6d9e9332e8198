"""100 simulated nodes with 1,000 Pods, and a restart of the API server. `make bench` has a large cluster."""

import json
import os
import subprocess
import sys

import pytest

NODES = int(os.environ.get("HANSE_SCALE_NODES", "100"))
PODS = 10 * NODES


@pytest.mark.timeout(1200)
def test_large_cluster_survives_an_apiserver_restart(capsys: pytest.CaptureFixture[str]) -> None:
    command = [sys.executable, "-m", "tests.scale", f"--nodes={NODES}", f"--pods={PODS}"]
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
    with capsys.disabled():
        sys.stdout.write(done.stdout)
    report = json.loads(done.stdout)
    assert report["problems"] == []
    assert report["leader_transitions"] == {"kube-controller-manager": 0, "kube-scheduler": 0}
    assert report["nodes_marked_not_ready"] == []
    assert report["pods_ready"] == PODS
    assert min(report["created"]["token"], report["created"]["events"]) >= PODS
    assert done.returncode == 0
