"""Finds out whether an application still answers in one cluster, at the addresses that DNS gives to its clients."""

import asyncio
import datetime as dt
from functools import partial

from cluster.api.gateway_api.kinds import HTTP_ROUTES
from cluster.client.rest import ApiClient
from cluster.clock import monotonic, utc_now
from cluster.machinery.objects import Object, key_of
from cluster.machinery.timestamps import parse_time
from federation.api.refs import Ref
from federation.api.resources import DNS_RECORD_SETS
from federation.applications.fencing.application import probe_of_workloads, serves
from federation.applications.fencing.caches import Caches, followers
from federation.applications.fencing.lease_state import LeaseState
from federation.dns.probes.attempt import Rejection, attempt
from federation.dns.probes.targets import APPLICATION_PROBES, Probe, is_reserved, probes_of
from federation.dns.routes import route_of
from federation.placement.volumes.patterns import owner_of

SILENCE_SECONDS = 10.0
"""How long every probe must fail."""
MAX_PROBES = 64
_GROUPS = {"Service": "", "Ingress": "networking.k8s.io", HTTP_ROUTES.kind: HTTP_ROUTES.group}


def _target(probe: Probe) -> Probe:
    """Return what identifies a probe. Its path changes to that of the workloads on a dead node."""
    return probe._replace(path="")


class Answers:
    def __init__(self, client: ApiClient, caches: Caches, state: LeaseState) -> None:
        self._client, self._caches, self._data = client, caches, state.data
        self._schedule, self._cluster = state.schedule, state.cluster
        self._probes: list[Probe] = []
        self._published: dict[Ref, Object] = {}
        """The spec of each Service, Ingress and HTTPRoute when its probes were last listed."""
        self._answered: dict[Probe, dt.datetime] = {}
        self._inherited = parse_time(state.grant.answered) if state.grant.answered else None
        """When the application has answered an earlier leader's probes."""
        self._stopped: set[str] = set()
        """The workloads that are down because of a dead node."""
        self._silent_since: float | None = None
        self._unknown = f"the federation is checking whether the application still answers in {state.cluster}"
        self.reason = self._unknown
        """Why the application may still answer, or an empty string."""

    @property
    def last_answer(self) -> dt.datetime | None:
        """When one of the present probes has last succeeded."""
        return max(filter(None, (self._answered.get(_target(probe)) for probe in self._probes)), default=None)

    def forget(self) -> None:
        """Discard the results, which would be outdated when the probes resume."""
        self._silent_since, self.reason = None, self._unknown

    async def check(self, *, is_doubted: bool) -> None:
        """Probe each address once. Raises ApiError or OSError."""
        await self._update_probes(is_doubted=is_doubted)
        began, errors = monotonic(), await asyncio.gather(*(attempt(probe) for probe in self._probes))
        answering = [
            probe
            for probe, error in zip(self._probes, errors, strict=True)
            if not error or isinstance(error, Rejection)
        ]
        self._answered |= dict.fromkeys(map(_target, answering), utc_now())
        if answering:
            first, self._silent_since = answering[0], None
            self.reason = f"the application still answers in {self._cluster}, at {first.address} port {first.port}"
            return
        self._silent_since = began if self._silent_since is None else self._silent_since
        if not self._probes or began - self._silent_since >= SILENCE_SECONDS:
            self.reason = ""

    async def _update_probes(self, *, is_doubted: bool) -> None:
        """Keep the last probes if none is listed, because an application that is down may have no DNS records."""
        stopped = {name for node in self._data().dead_nodes for name in node.workloads}
        if stopped != self._stopped:
            self._probes, self._stopped = [], stopped
        if any((self._caches.template(ref) or {}).get("spec") != spec for ref, spec in self._published.items()):
            self._answered.clear()  # the change may be the reason for a silence
            if not is_doubted:  # otherwise it may not have reached the cluster
                self._probes, self._published = [], {}
        self._probes = (await self._listed())[:MAX_PROBES] or self._probes
        targets = set(map(_target, self._probes))
        if self._inherited is not None:
            self._answered, self._inherited = dict.fromkeys(targets, self._inherited), None
        elif not is_doubted:
            self._answered = {target: time for target, time in self._answered.items() if target in targets}

    async def _listed(self) -> list[Probe]:
        namespace, templates = self._schedule.namespace, followers(self._caches, self._schedule)
        if self._stopped:  # a front end that answers says nothing about a database whose node is dead
            templates = [template for template in templates if str(owner_of(template)) in self._stopped]

        def template(kind: str, name: str) -> Object | None:
            return self._caches.template(Ref(_GROUPS[kind], kind, namespace, name))

        service = partial(template, "Service")
        probes: list[Probe] = []
        for record_set in (await self._client.list(DNS_RECORD_SETS, namespace=namespace))["items"]:
            kind, key = route_of(key_of(record_set)) or ("Service", key_of(record_set))
            named = template(kind, key.name)
            if named is None or not serves(named, templates, service):
                continue
            listed = probes_of(record_set, APPLICATION_PROBES)
            if self._stopped and kind != "Service":
                listed = tuple(filter(None, (probe_of_workloads(each, named, templates, service) for each in listed)))
            probes += listed
            self._published[Ref(_GROUPS[kind], kind, namespace, key.name)] = named["spec"]
        return [probe for probe in probes if probe.cluster == self._cluster and not is_reserved(probe.address)]
