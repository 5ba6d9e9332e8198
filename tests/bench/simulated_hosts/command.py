"""
Run `provision` with an API in memory, in which every Node is Ready and every Pod runs. Everything else is real.

    python -m tests.bench.simulated_hosts.command COUNT ARGUMENTS...

The last line of output has the CPU seconds of this process after its imports, and those of Ansible.
"""

import asyncio
import importlib
import json
import resource
import sys
import time
from typing import Any

import pytest

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from provisioner.cli import provision
from provisioner.operations import api_probe, pod_requests
from tests.fakes.memory_api import MemoryApi, MemoryClient

_RUNNING = {"phase": "Running", "podIPs": [{"ip": "127.0.0.1"}]}


class _Client(MemoryClient):
    async def __aenter__(self) -> "_Client":
        return self

    async def __aexit__(self, *_: object) -> None:
        return

    async def create(self, resource: Resource, obj: Object, **options: Any) -> Object:
        created = await super().create(resource, obj, **options)
        return {**created, "status": _RUNNING} if resource == resources.PODS else created

    async def delete(self, resource: Resource, name: str, **options: Any) -> Object:
        return await super().delete(resource, name, **options | {"options": {"gracePeriodSeconds": 0}})


async def _api(count: int) -> MemoryApi:
    api = MemoryApi()
    for number in range(count):
        status = {"conditions": [{"type": "Ready", "status": "True"}]}
        await api.create(resources.NODES, {"metadata": {"name": f"stub-{number}"}, "status": status})
    return api


async def _ready(*_: object) -> str:
    return ""


async def _passed(*_: object) -> pod_requests.Check:
    return pod_requests.Check("", True, "")


def main() -> None:
    api = asyncio.run(_api(int(sys.argv[1])))
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(ApiClient, "from_kubeconfig", lambda *_, **__: _Client(api))
        patched.setattr(api_probe, "readiness", _ready)  # before the commands import it
        patched.setattr(pod_requests.PodRequests, "_fetch", _passed)
        for module in ("provisioner.cli.cluster", "provisioner.cli.upgrade", "ansible_runner"):
            importlib.import_module(module)
        began = time.process_time()
        try:
            provision.main(sys.argv[2:], prog_name="provision")
        finally:
            children = resource.getrusage(resource.RUSAGE_CHILDREN)
            print(json.dumps([time.process_time() - began, children.ru_utime + children.ru_stime]))


if __name__ == "__main__":
    main()
