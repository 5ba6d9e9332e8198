"""
A web site of platform histories, whose Ingresses have a random shape, and whose parts fail in single members.

The property: once nothing has changed for a while, a host leads to exactly those members that answer every path which
any member answers, and the status names each other member. A host that was published never vanishes, and never gets the
private address that a load balancer reports beside its public one.
"""

import asyncio
import contextlib
import random
from collections.abc import Mapping

from cluster.api.resources import ENDPOINT_SLICES, NAMESPACES, SERVICES, Resource
from cluster.machinery.objects import Object, labels_of, name_of
from cluster.machinery.status_errors import ApiError
from federation.api.resources import CLUSTERS, DNS_POLICIES, DNS_RECORD_SETS, PROPAGATION_POLICIES
from federation.controllers.dns.member_view import INGRESSES
from federation.dns.cluster_problems import problems_in
from federation.dns.recordsets import from_spec
from tests.fakes.fake_member import FakeMember
from tests.federations.simulated.properties import Properties
from tests.federations.simulated.stack import Stack
from tests.federations.simulated.staged_application import put

ZONE, SITE = "example.com", "site"
MISLED = "leads to"
STEP, QUIET = 5.0, 20.0
"""Seconds between two looks, and without a change before DNS must be right."""
_FEDERATED = ("front", "api", "files")
_LOCAL, _ALIAS, _PROXY = "local", "alias", "proxy"
"""A Service that is not federated, an ExternalName for it, and the Service of the ingress controller."""
_PRIVATE = "10.0.0.1"
_FAILURES = ("unready", "no Pods", "terminating", "no port")


def ingress_spec(hosts: Mapping[str, Mapping[str, str]], zone: str) -> Object:
    """`hosts` has the Service for each path of each host. The path `` stands for the default backend."""

    def backend(service: str) -> Object:
        return {"service": {"name": service, "port": {"number": 80}}}

    spec: Object = {"rules": []}
    for host, services in hosts.items():
        paths = [{"path": path, "pathType": "Prefix", "backend": backend(to)} for path, to in services.items() if path]
        spec["rules"].append({"host": f"{host}.{zone}", "http": {"paths": paths}})
        if "" in services:
            spec["defaultBackend"] = backend(services[""])
    return spec


class PublishedSite:
    def __init__(self, stack: Stack, holds: Properties, seed: int) -> None:
        self._stack, self._holds, self._chance = stack, holds, random.Random(f"site {seed}")
        self._ingresses: dict[str, dict[str, dict[str, str]]] = {}
        self._failures: dict[tuple[str, str], str] = {}
        """By member and Service."""
        self._published: set[str] = set()
        self._private = self._chance.choice(("", *stack.members))
        """The member whose load balancer also reports a private address."""
        self._publishes_unready = seed % 2 == 1
        """Whether the endpoints are those of Services with publishNotReadyAddresses."""

    async def create(self) -> str:
        api, chance = self._stack.api, self._chance
        backends = (*_FEDERATED, _LOCAL, _ALIAS)
        www = {chance.choice(("/", "")): "front", "/more": chance.choice(backends)}
        self._ingresses["main"] = {"www": www, "api": {"/": "api"}}
        self._ingresses[extra := chance.choice(("extra", "other"))] = {"www": {"/extra": chance.choice(backends)}}
        await put(api, NAMESPACES, "", SITE)
        await put(api, DNS_POLICIES, SITE, "quick", spec={"failbackSeconds": 0})
        selector = {"apiVersion": INGRESSES.api_version, "kind": "Ingress", "name": extra}
        clusters = chance.sample(sorted(self._stack.members), chance.choice((2, 3, 3)))
        spec = {"resourceSelectors": [selector], "placement": {"clusterAffinity": {"clusterNames": clusters}}}
        await put(api, PROPAGATION_POLICIES, SITE, "extra", spec=spec)
        for name in _FEDERATED:
            await put(api, SERVICES, SITE, name, spec={"ports": [{"name": "http", "port": 80, "targetPort": "web"}]})
        await put(api, SERVICES, SITE, _ALIAS, spec={"type": "ExternalName", "externalName": f"{_LOCAL}.{SITE}.svc"})
        for name, hosts in self._ingresses.items():
            await put(api, INGRESSES, SITE, name, spec=ingress_spec(hosts, ZONE))
        return f"the site has {self._ingresses}, with {extra} in {clusters}"

    async def run(self) -> None:
        """Break and repair parts, and check the property, until cancelled."""
        before, quiet = object(), 0.0
        while True:
            await asyncio.sleep(STEP)
            members = {name: each for name, each in self._stack.members.items() if name not in self._holds.left}
            if quiet >= QUIET:
                self._change(sorted(members))
            for member in members.values():
                self._run_controllers(member)
            with contextlib.suppress(ApiError):  # the federation is being restored
                clusters = (await self._stack.api.list(CLUSTERS))["items"]
                phases = {name_of(each): (each.get("status") or {}).get("phase") for each in clusters}
                answers = {
                    name: self._answers(member) for name, member in members.items() if phases.get(name) == "Ready"
                }
                state = (phases, answers, dict(self._failures), set(self._holds.away), self._holds.frozen)
                before, quiet = state, quiet + STEP if state == before else 0.0
                if quiet >= QUIET:
                    self._check(answers, (await self._stack.api.list(DNS_RECORD_SETS, namespace=SITE))["items"])

    def _change(self, members: list[str]) -> None:
        chance = self._chance
        self._failures = {place: how for place, how in self._failures.items() if chance.random() < 0.4}
        for _ in range(chance.randint(1, 2)):
            service = chance.choice((*_FEDERATED, "api", _LOCAL, _PROXY))
            how = chance.choice(_FAILURES if service in _FEDERATED else _FAILURES[:3])
            for member in members if chance.random() < 0.25 else [chance.choice(members)]:
                self._failures[member, service] = how
        self._holds.tell(f"* the site's failures are {self._failures}")

    def _run_controllers(self, member: FakeMember) -> None:
        if not member.get(NAMESPACES, SITE):
            return
        public = f"192.0.2.{list(self._stack.members).index(member.name) + 1}"
        addresses = [public, _PRIVATE] if member.name == self._private else [public]
        status = {"loadBalancer": {"ingress": [{"ip": address} for address in addresses]}}
        for ingress in member.objects(INGRESSES, SITE):
            if ingress.get("status") != status:
                member.put_status(INGRESSES, {**ingress, "status": status})
        ports = [{"name": "http", "port": 80}]
        for name, more in ((_LOCAL, {}), (_PROXY, {"externalIPs": addresses, "selector": {"app": _PROXY}})):
            if not member.get(SERVICES, name, SITE):
                member.put(SERVICES, _object(SERVICES, name, {}, spec={"ports": ports, **more}))
        for service in (each for each in member.objects(SERVICES, SITE) if name_of(each) != _ALIAS):
            name, how = name_of(service), self._failures.get((member.name, name_of(service)))
            is_serving = how in (None, "no port")
            conditions = {"ready": is_serving or self._publishes_unready, "serving": is_serving}
            conditions["terminating"] = how == "terminating"
            content = {
                "endpoints": [{"addresses": ["10.0.0.7"], "conditions": conditions}] * (how != "no Pods"),
                "ports": [{**port, "protocol": "TCP"} for port in ports if how != "no port"],
            }
            present = member.get(ENDPOINT_SLICES, name, SITE)
            if present is None or any((present.get(field) or []) != value for field, value in content.items()):
                labels = {**labels_of(service), "kubernetes.io/service-name": name}
                wanted = present or _object(ENDPOINT_SLICES, name, labels, addressType="IPv4")
                member.put(ENDPOINT_SLICES, {**wanted, **content})

    def _answers(self, member: FakeMember) -> dict[str, set[str]]:
        """Return the paths that the member answers, for each host that it has."""

        def works(service: str) -> bool:
            is_there = member.get(SERVICES, service, SITE) is not None
            return is_there and (member.name, _LOCAL if service == _ALIAS else service) not in self._failures

        answers: dict[str, set[str]] = {}
        for ingress in member.objects(INGRESSES, SITE):
            for host, paths in self._ingresses[name_of(ingress)].items():
                answered = answers.setdefault(f"{host}.{ZONE}", set())
                answered.update(path for path, service in paths.items() if works(service) and works(_PROXY))
        return answers

    def _check(self, answers: Mapping[str, Mapping[str, set[str]]], record_sets: list[Object]) -> None:
        records = [record for record_set in record_sets for record in from_spec(record_set["spec"])]
        explained = {problem[:2] for record_set in record_sets for problem in problems_in(record_set)}
        names = {record.name for record in records}
        if vanished := self._published - names:
            self._holds.fail(f"{vanished} has vanished")
        self._published |= names
        if any(target.value == _PRIVATE for record in records for target in record.targets):
            self._holds.fail(f"the private address of {self._private} is published")
        for host in (f"www.{ZONE}", f"api.{ZONE}"):
            paths = {name: own[host] for name, own in answers.items() if host in own}
            possible = set().union(*paths.values())
            complete = {name for name, own in paths.items() if possible and own == possible}
            found = [{target.cluster for target in record.targets} for record in records if record.name == host]
            if complete and (not found or any(clusters != complete for clusters in found)):
                self._holds.fail(f"{host} {MISLED} {found}, but the members answer {paths}")
            if unexplained := {name for name in paths if (host, name) not in explained}.difference(*found):
                self._holds.fail(f"the status does not say why {unexplained} is missing from {host}")


def _object(resource: Resource, name: str, labels: Mapping[str, str], **fields: object) -> Object:
    metadata = {"name": name, "namespace": SITE, "labels": dict(labels)}
    return {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata, **fields}
