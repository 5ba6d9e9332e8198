"""Who answers at the addresses of a Service or at a host port, and which source address it sees."""

import asyncio
import contextlib
import http.client
import itertools
import json
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from cluster.api import resources
from cluster.process.open_files import raise_limit
from tests.compare.control_plane import ApiServer, running_api_server
from tests.compare.services.network import PLANS, network
from tests.compare.services.objects import Exposed, create_nodes, create_service, endpoint_slice, host_port
from tests.compare.services.probes import Probe, Prober
from tests.compare.services.scenarios import scenarios
from tests.compare.services.sides import map_host_ports, running_proxy
from tests.compare.suite import Observations, Scenario, Side, Suite
from tests.integration.network.namespaces import Namespace, Relay
from tests.waiting import until

_TRIES = 28
"""One of two equally likely backends is missed once in 134 million probes."""
_PROBES_PER_ROUND = 2000


async def _observe(side: Side, selected: Sequence[Scenario]) -> Observations:
    raise_limit()
    exposed = {scenario.name: Exposed(number, scenario.input) for number, scenario in enumerate(selected)}
    changing = {name: item for name, item in exposed.items() if "then" in item.input}
    lasting = changing | {name: item for name, item in exposed.items() if "hostIP" in item.input}
    async with running_api_server(
        f"--service-cluster-ip-range={','.join(p.service_cidr for p in PLANS.values())}"
    ) as api:
        with network() as spaces, Prober(spaces) as prober:
            address = ("127.0.0.1", api.plane.port)
            prober.callback(Relay(spaces["n1"], address, address).close)
            await create_nodes(api.client)
            for item in exposed.values():
                if "spec" in item.input:
                    await create_service(api.client, item)
            if ports := [host_port(item) for item in exposed.values() if "hostIP" in item.input]:
                await map_host_ports(side, api, spaces, ports)
            observer = _Observer(api, spaces["n1"], prober, len(exposed))
            with running_proxy(side, api, spaces["n1"]):
                await observer.observe("at first", exposed)
                for item in changing.values():
                    await api.client.update(resources.ENDPOINT_SLICES, endpoint_slice(item, item.input["then"]))
                await observer.observe("after the change", changing)
            with running_proxy(side, api, spaces["n1"]):
                await observer.observe("after a restart", lasting)
    return observer.observations


class _Observer:
    def __init__(self, api: ApiServer, node: Namespace, prober: Prober, first_free_number: int) -> None:
        self._api, self._node, self._prober = api, node, prober
        self._numbers = itertools.count(first_free_number)
        self._open: dict[tuple[str, str], Any] = {}
        """The sockets that stay open, by scenario and probe."""
        self._answers: dict[tuple[str, str, Probe], set[str]] = defaultdict(set)
        """All the answers that each client with session affinity has had."""
        self.observations: dict[str, Any] = defaultdict(lambda: defaultdict(dict))

    async def observe(self, stage: str, exposed: dict[str, Exposed]) -> None:
        for _ in range(2):  # a proxy deletes stale flows after it has changed the rules
            await self._wait_for_proxy()
        await asyncio.to_thread(self._new_connections, stage, exposed)
        await asyncio.to_thread(self._open_connections, stage, exposed)
        for name, item in exposed.items():
            if item.health_port:
                self.observations[name][stage]["health"] = await asyncio.to_thread(self._health, item.health_port)

    async def _wait_for_proxy(self) -> None:
        """A proxy that serves a new Service has seen all earlier changes."""
        content = {"spec": {"type": "ClusterIP"}, "endpoints": ["remote:ready"], "protocol": "TCP"}
        markers = [Exposed(next(self._numbers), content | {"family": family}) for family in PLANS]
        for marker in markers:
            await create_service(self._api.client, marker)
        probes = [probe for marker in markers for probe in marker.probes().values()]

        async def is_served() -> bool:
            answers = await asyncio.to_thread(self._prober.ask, probes)
            assert all(" sees " in a for a in answers), (
                answers,
                (self._api.directory / "kube-proxy.log").read_text()[-1500:],
            )
            return True

        await until(is_served, "the proxy to serve a new Service", interval=0.2, ignore=(AssertionError,))

    def _new_connections(self, stage: str, exposed: dict[str, Exposed]) -> None:
        answers: dict[tuple[str, str, Probe], set[str]] = defaultdict(set)
        first = [(name, label, probe) for name, item in exposed.items() for label, probe in item.probes().items()]
        again = []
        for (name, label, probe), answer in self._ask(first):
            item = exposed[name]
            endpoints = item.input.get("endpoints" if stage == "at first" else "then", ())
            if item.is_sticky and " sees " in answer:
                # Each target has clients of its own, because their affinity applies to all targets.
                start, plan = list(item.targets).index(label.partition(" to ")[2]) * _TRIES, PLANS[item.input["family"]]
                sources = [plan.further_address(probe.client, start + number) for number in range(_TRIES)]
                again += [(name, label, replace(probe, source=source)) for source in sources] * 2
                continue
            answers[name, label, probe].add(answer)
            if " sees " in answer and len(endpoints) > 1:
                again += [(name, label, probe)] * _TRIES
        for key, answer in self._ask(again):
            if key[2].source:
                answers[key] = self._answers[key]
            answers[key].add(answer)
        merged = defaultdict(set)
        for (name, label, probe), seen in answers.items():
            merged[name, label] |= {" and ".join(sorted(seen))} if probe.source else seen
        for (name, label), seen in merged.items():
            self.observations[name][stage][label] = " or ".join(sorted(seen))

    def _ask(self, keys: list[tuple[str, str, Probe]]) -> list[tuple[tuple[str, str, Probe], str]]:
        answers = []
        for start in range(0, len(keys), _PROBES_PER_ROUND):
            answers += self._prober.ask([probe for *_, probe in keys[start : start + _PROBES_PER_ROUND]])
        return list(zip(keys, answers, strict=True))

    def _open_connections(self, stage: str, exposed: dict[str, Exposed]) -> None:
        """A TCP socket is kept only if it could connect. A UDP socket keeps its source port in any case."""
        probes = {
            (name, label): probe
            for name, item in exposed.items()
            for label, probe in item.probes().items()
            if "then" in item.input and not item.is_sticky
            if probe.protocol == "UDP" or " sees " in self.observations[name]["at first"][label]
        }
        if stage == "at first":
            clients = map(self._prober.enter_context, self._prober.sockets(list(probes.values())))
            self._open = dict(zip(probes, clients, strict=True))
        answers = self._prober.exchange([self._open[key] for key in probes], list(probes.values()))
        for (name, label), answer in zip(probes, answers, strict=True):
            self.observations[name][stage][f"{label}, kept open"] = answer

    def _health(self, port: int) -> Any:
        return self._node.inside(lambda: {family: _get(plan.address("n1"), port) for family, plan in PLANS.items()})


def _get(address: str, port: int) -> Any:
    with contextlib.closing(http.client.HTTPConnection(address, port, timeout=30)) as connection:
        try:
            connection.request("GET", "/healthz")
        except ConnectionRefusedError:
            return "refused"
        response = connection.getresponse()
        return {"status": response.status, "localEndpoints": json.load(response)["localEndpoints"]}


SUITE = Suite("services", scenarios, _observe)
