"""
How a host reads the window's progress and sends its report, with the credentials that it already has.

A node uses its kubelet's. A host that runs only etcd has none for the API, so hosts without a Node use keys in etcd,
which the masters copy to and from the ConfigMap. All methods raise ApiError or OSError.
"""

from collections.abc import Sequence
from typing import Protocol

from cluster.api.resources import CONFIG_MAPS, NODES
from cluster.client.rest import ApiClient
from cluster.clock import unix_time
from cluster.host_maintenance.machine import Machine
from cluster.machinery.objects import Object
from cluster.maintenance.decoding import decode, text_in
from cluster.maintenance.permission import NAME, NAMESPACE
from cluster.maintenance.records import MAX_AGE, RELAYED, REPORT, Progress, Report, encode, is_halted, progress_in

_PROGRESS_KEY, _REPORT_PREFIX = "/hanse/maintenance/progress", "/hanse/maintenance/reports/"


class Channel(Protocol):
    async def read(self) -> Progress: ...

    async def send(self, report: Report) -> None: ...


class NodeChannel:
    def __init__(self, client: ApiClient, host: str) -> None:
        self._client, self._host = client, host

    async def read(self) -> Progress:
        return _unless_stopped(await self._client.get(CONFIG_MAPS, NAME, namespace=NAMESPACE))

    async def send(self, report: Report) -> None:
        await self._client.patch(NODES, self._host, {"metadata": {"annotations": {REPORT: encode(report)}}})


class EtcdChannel:
    def __init__(self, machine: Machine, host: str) -> None:
        self._machine, self._host = machine, host

    async def read(self) -> Progress:
        copy = decode(await _etcd(self._machine, "get", "--print-value-only", _PROGRESS_KEY), tuple[float, Progress])
        return copy[1] if copy and abs(unix_time() - copy[0]) <= MAX_AGE else Progress()

    async def send(self, report: Report) -> None:
        await _etcd(self._machine, "put", _REPORT_PREFIX + self._host, encode(report))


async def relay(client: ApiClient, machine: Machine, hosts: Sequence[str]) -> None:
    """On a master, pass the progress to the hosts without a Node, and their reports to the controller."""
    stored = await client.get(CONFIG_MAPS, NAME, namespace=NAMESPACE)
    if hosts:
        await _etcd(machine, "put", _PROGRESS_KEY, encode((unix_time(), _unless_stopped(stored))))
    reports = encode({host: await _etcd(machine, "get", "--print-value-only", _REPORT_PREFIX + host) for host in hosts})
    if reports != text_in(stored, RELAYED):
        await client.patch(CONFIG_MAPS, NAME, {"data": {RELAYED: reports}}, namespace=NAMESPACE)


def _unless_stopped(config_map: Object) -> Progress:
    return Progress() if is_halted(config_map) else progress_in(config_map)


async def _etcd(machine: Machine, *arguments: str) -> str:
    done = await machine.etcdctl(*arguments)
    if done.exit_code:
        raise ConnectionError(f"etcdctl {arguments[0]} failed: {done.stderr.strip()[-300:]}")
    return done.stdout.strip()
