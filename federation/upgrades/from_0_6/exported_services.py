"""
Moves the exported Services that cross networks unencrypted to the Service gateways, without an interruption.

Before the restart, each gets the annotation that keeps its path. The new controllers then start the gateways. The
annotation is removed when those carry the Service, and stays as an exception if they do not.
"""

import asyncio
import contextlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.data.applications.selection import list_all
from cluster.data.kinds import SESSION
from cluster.machinery.objects import Key, Object, annotations_of, key_of, labels_of, name_of
from cluster.machinery.status_errors import ApiError, NotFound
from cluster.waiting import Wait
from federation.membership.fleet import Fleet
from federation.multicluster.gateway.manifest import NETWORK_POLICIES
from federation.multicluster.gateway.policies import may_block_at_exporter, may_block_at_importer
from federation.multicluster.gateway.topology import Topology, unsupported_ports
from federation.multicluster.kinds import (
    ALLOW,
    ALWAYS,
    CLUSTER_LABEL,
    EXPORTS,
    IMPORTED,
    NETWORK,
    THROUGH_GATEWAY,
    UNENCRYPTED,
    UPGRADING,
)
from federation.multicluster.merge import Export, is_tcp
from federation.multicluster.pod_networks import PodNetwork, PodNetworks
from federation.placement.members import member_of
from federation.upgrades.change import Change

GATEWAY_SECONDS = 180.0
MEMBER_SECONDS = 20.0
_VERSIONS = (EXPORTS, replace(EXPORTS, version="v1alpha1"))
"""A member may have the CRD of another installer."""


@dataclass(frozen=True, slots=True)
class _Member:
    exports: Sequence[Export]
    slices: Sequence[Object]
    """The imported EndpointSlices that do not lead to a gateway."""
    policies: Sequence[Object]


@dataclass(frozen=True, slots=True)
class _Open:
    """An export that has no explicit setting, and that the new default affects."""

    export: Export
    importers: Sequence[str]
    """The members in other networks that reach it unencrypted."""
    obstacle: str
    """Why gateways cannot replace that path."""
    policy: str
    """A NetworkPolicy that may block the path through the gateways, and its cluster."""

    @property
    def is_moving(self) -> bool:
        return annotations_of(self.export.export).get(UNENCRYPTED) == UPGRADING


async def check(fleet: Fleet) -> list[Change]:
    """Return a change for each such export. This waits for the gateways of those that are moving."""
    wait = Wait(GATEWAY_SECONDS)
    while True:
        found = await _find(fleet)
        if not (
            any(each.is_moving and each.importers and not (each.obstacle or each.policy) for each in found)
            and await wait.pause()
        ):
            return [_change(fleet, each) for each in found]


def _change(fleet: Fleet, found: _Open) -> Change:
    name, importers = (
        f"ServiceExport {key_of(found.export.export)} in {found.export.cluster}",
        ", ".join(found.importers),
    )
    annotate = partial(_annotate, fleet, found.export)
    if not found.importers:
        return Change(
            f"{name} now crosses networks only through the gateways.", partial(annotate, None), needs_release=True
        )
    if found.policy:
        text = f"{name} stays unencrypted for {importers}, with the annotation {UNENCRYPTED}={ALWAYS}"
        remedy = "Let it admit them, and remove the annotation."
        return Change(
            f"{text}: NetworkPolicy {found.policy} may block the gateways. {remedy}", partial(annotate, ALWAYS)
        )
    if found.obstacle or found.is_moving:
        why = found.obstacle or "the gateways have not connected; see `federate service-gateway`"
        text = f"{name} stays unencrypted for {importers}, with the annotation {UNENCRYPTED}={ALLOW}: {why}."
        return Change(text, partial(annotate, ALLOW), needs_release=not found.obstacle)
    text = f"{name} keeps its unencrypted path to {importers} until Service gateways have started and carry it."
    return Change(text, partial(annotate, UPGRADING))


async def _annotate(fleet: Fleet, export: Export, value: str | None) -> None:
    """Annotate the federation's template too, so that a member that gets the export later has the exception."""
    key, patch = key_of(export.export), {"metadata": {"annotations": {UNENCRYPTED: value}}}
    resource = next(each for each in _VERSIONS if each.api_version == export.export["apiVersion"])
    with contextlib.suppress(NotFound):  # it has been deleted
        await fleet.members[export.cluster].client.patch(resource, key.name, patch, namespace=key.namespace)
    if value in (ALLOW, ALWAYS):
        with contextlib.suppress(NotFound):  # it exists only in the member
            await fleet.federation.patch(EXPORTS, key.name, patch, namespace=key.namespace)


async def _find(fleet: Fleet) -> list[_Open]:
    namespaces = {Key("", name_of(each)): each for each in await list_all(fleet.federation, resources.NAMESPACES)}
    networks = {name: PodNetwork(labels_of(each).get(NETWORK, ""), ()) for name, each in fleet.clusters.items()}
    topology = Topology(fleet.clusters, PodNetworks(networks), namespaces.get)
    names = [name for name in sorted(fleet.members) if member_of(fleet.clusters[name]).ready]
    read = await asyncio.gather(*(_read(name, networks[name].label, fleet.members[name].client) for name in names))
    members = {name: member for name, member in zip(names, read, strict=True) if member}
    found = (_examine(export, members, topology) for member in members.values() for export in member.exports)
    return [each for each in found if each.importers or each.is_moving]


def _examine(export: Export, members: Mapping[str, _Member], topology: Topology) -> _Open:
    key, importers, obstacles, policies = key_of(export.export), [], [], list[str]()
    undecided = replace(export, export=_without_upgrading(export.export))
    own = [each for each in members[export.cluster].policies if key_of(each).namespace == key.namespace]
    for name, member in members.items():
        if not topology.lacks_consent(undecided, name):
            continue
        refusal = topology.obstacle(export, name)
        obstacle = refusal or unsupported_ports(export)
        # A Service without Pods would wait for its gateways in vain.
        slices = [each for each in member.slices if _imports(each, export) and (each.get("endpoints") or obstacle)]
        if slices:
            importers.append(name)
            obstacles += [obstacle.message] if obstacle else []
        if not refusal and any(is_tcp(port) for each in slices for port in each.get("ports") or ()):
            policies += (f"{key_of(each)} in {export.cluster}" for each in filter(may_block_at_exporter, own))
            policies += (f"{key_of(each)} in {name}" for each in filter(may_block_at_importer, member.policies))
    return _Open(export, importers, "; ".join(dict.fromkeys(obstacles)), next(iter(policies), ""))


def _imports(endpoint_slice: Object, export: Export) -> bool:
    labels = labels_of(endpoint_slice)
    service = Key(key_of(endpoint_slice).namespace, labels[IMPORTED])
    return service == key_of(export.export) and labels.get(CLUSTER_LABEL) == export.cluster


def _without_upgrading(obj: Object) -> Object:
    annotations = {
        name: value for name, value in annotations_of(obj).items() if (name, value) != (UNENCRYPTED, UPGRADING)
    }
    return {**obj, "metadata": {**obj["metadata"], "annotations": annotations}}


async def _read(name: str, network: str, client: ApiClient) -> _Member | None:
    """Return None for a member that does not respond, of which the upgrade warns. A tunnel returns after a restart."""
    wait = Wait(MEMBER_SECONDS)
    while True:
        try:
            async with asyncio.timeout(MEMBER_SECONDS):
                exports = await _exports(client)
                services = (
                    {key_of(each): each for each in await list_all(client, resources.SERVICES)} if exports else {}
                )
                slices = await list_all(client, resources.ENDPOINT_SLICES, selector=f"{IMPORTED},!{THROUGH_GATEWAY}")
                policies = await list_all(client, NETWORK_POLICIES, selector=f"!{SESSION}")
            found = [Export(name, network, each, services.get(key_of(each))) for each in exports]
            return _Member(found, slices, policies)
        except (ApiError, TimeoutError):
            if not await wait.pause():
                return None


async def _exports(client: ApiClient) -> list[Object]:
    for resource in _VERSIONS:
        with contextlib.suppress(NotFound):
            return await list_all(client, resource)
    return []
