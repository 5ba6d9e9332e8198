"""The programs for the operator's machine run without what only Linux has. `make type` checks the other modules."""

import os
import pathlib
import subprocess
import sys

import pytest

from cluster.store.embedded.file import Reserve

FIXTURE_AND_CLIENT = """
import asyncio
from cluster.api.resources import NODES
from cluster.client.rest import ApiClient
from cluster.testing import control_plane

async def count_nodes(kubeconfig):
    async with ApiClient.from_kubeconfig(str(kubeconfig)) as client:
        return len((await client.list(NODES))["items"])

with control_plane(hollow_nodes=1) as cluster:
    print(asyncio.run(count_nodes(cluster.kubeconfig)))
"""


@pytest.fixture
def python(tmp_path):
    environment = os.environ | {
        "PYTHONPATH": str(pathlib.Path(__file__).parents[1] / "fakes/macos"),
        "HANSE_HOME": str(tmp_path),
    }
    return lambda *words: subprocess.run([sys.executable, *words], env=environment, capture_output=True, text=True)


def test_control_plane_of_the_pytest_plugin_serves_the_api_client(python):
    done = python("-c", FIXTURE_AND_CLIENT)

    assert (done.stderr, done.stdout) == ("", "1\n")


def test_local_machines_are_rejected_with_the_reason(python):
    done = python("-m", "provisioner", "cluster", "--dry-run")

    assert done.returncode == 3, done.stderr
    assert "they need Linux" in done.stderr


def test_store_restores_its_reserve_of_disk_space(tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "platform", "darwin")
    monkeypatch.delattr(os, "posix_fallocate")
    reserve = Reserve(tmp_path / "store")

    assert reserve.release_slice()
    assert reserve.take()
    assert (tmp_path / "store-reserve").stat().st_size == Reserve.SIZE
