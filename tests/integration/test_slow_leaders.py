"""A new leader keeps its Lease while it loads its code, which takes long on a busy host."""

import subprocess
import sys

import pytest

from cluster.api.resources import LEASES
from cluster.client.rest import ApiClient, get_or_none
from cluster.machinery.timestamps import parse_micro_time
from cluster.testing import control_plane
from tests.waiting import until

ENDLESS_IMPORT = """
import runpy, sys, threading

program, slow = sys.argv.pop(1), sys.argv.pop(1)
sys.addaudithook(lambda event, arguments: event == "exec" and stop(arguments[0]))

def stop(code):
    if getattr(code, "co_filename", "").endswith(slow):
        print("loading", flush=True)
        threading.Event().wait()

runpy.run_module(program, run_name="__main__")
"""


@pytest.fixture(scope="module")
def kubeconfig():
    with control_plane(controllers="", scheduler=False) as plane:
        yield plane.kubeconfig


@pytest.mark.parametrize(
    ("program", "slow", "lease"),
    [
        ("cluster.controller_manager", "controller_manager/manager.py", "kube-controller-manager"),
        ("cluster.scheduler", "scheduler/scheduler.py", "kube-scheduler"),
    ],
)
async def test_the_lease_is_renewed_during_the_import(kubeconfig, program, slow, lease):
    async def is_renewed():
        spec = (await get_or_none(client, LEASES, lease, "kube-system") or {}).get("spec", {})
        return spec and (parse_micro_time(spec["renewTime"]) - parse_micro_time(spec["acquireTime"])).seconds >= 1

    flags = (f"--kubeconfig={kubeconfig}", "--secure-port=0", "--leader-elect=true")
    argv = (sys.executable, "-c", ENDLESS_IMPORT, program, slow, *flags)
    async with ApiClient.from_kubeconfig(kubeconfig) as client:
        with subprocess.Popen(argv, stdout=subprocess.PIPE) as leader:  # noqa: ASYNC220
            try:
                await until(is_renewed)
                assert leader.stdout.readline() == b"loading\n"
            finally:
                leader.kill()
