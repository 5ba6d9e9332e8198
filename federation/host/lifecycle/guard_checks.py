"""The upgrade notes that a program can check: the objects that this release treats differently."""

import asyncio
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from cluster.acme.requests import certificates_over_limits, requests_of
from cluster.api import resources
from cluster.api.acme.kinds import issuers_in
from cluster.api.gateway_api.kinds import GATEWAYS
from cluster.api.resources import Resource
from cluster.apiserver.authorization.rbac import resource_matches, rules_of
from cluster.client.discovery import preferred_resources
from cluster.client.rest import ApiClient
from cluster.data.applications.selection import list_all, list_if_served
from cluster.data.kinds import SCHEDULES, SESSION, WORKLOADS
from cluster.machinery.objects import Key, Object, key_of, labels_of, name_of
from cluster.machinery.status_errors import ApiError
from federation.api import resources as own
from federation.api.kinds import GROUP
from federation.api.refs import ref_of, ref_of_template
from federation.dns.addresses import external_ips, one_per_family
from federation.dns.probes.exposure import ingress_exposure
from federation.dns.probes.reports import probes_over_limits
from federation.dns.probes.targets import APPLICATION_PROBES, NETWORKS, PROBES, listed_networks, plan_probes, probes_of
from federation.host.dashboard import ROLE as DASHBOARD_ROLE
from federation.membership.fleet import Fleet
from federation.multicluster.gateway.topology import CLIENT_NAMESPACES, why_clients_need_gateways
from federation.multicluster.kinds import CLUSTER_LABEL, EXPORTS, IMPORTED, NETWORK, THROUGH_GATEWAY
from federation.multicluster.port_limits import exports_over_limits
from federation.placement.confined_secrets import confined, secrets_of, user_kinds
from federation.placement.members import member_of
from federation.placement.policies import override_policy_of, policy_for, propagation_policy_of
from federation.placement.record import record_of
from federation.placement.rendering.overrides import overrides_over_limits
from federation.placement.tenancy.allowed_clusters import may_use
from federation.placement.workloads import group_kind, pod_template

MEMBER_SECONDS = 20.0
_INGRESSES = resources.named("ingresses.networking.k8s.io")
_ROLES = [resources.named(f"{plural}.rbac.authorization.k8s.io") for plural in ("roles", "clusterroles")]


@dataclass(frozen=True, slots=True)
class _Member:
    cluster: Object
    services: list[Object]
    exports: list[Object]
    nodes: list[Object]
    imported_slices: list[Object]


async def guard_warnings(fleet: Fleet, zone: str) -> list[str]:
    """Return a warning for each such object. Only reads. Raises ApiError if the federation cannot be read."""
    federation = fleet.federation
    warnings = [f"cluster {name} was not checked: {why}" for name, why in fleet.errors.items()]
    members: dict[str, _Member] = {}

    async def read(name: str, client: ApiClient) -> None:
        try:
            async with asyncio.timeout(MEMBER_SECONDS):
                services, exports, nodes = [
                    await list_if_served(client, kind) for kind in (resources.SERVICES, EXPORTS, resources.NODES)
                ]
                slices = await list_all(client, resources.ENDPOINT_SLICES, selector=IMPORTED)
            members[name] = _Member(fleet.clusters[name], services, exports, nodes, slices)
        except (ApiError, TimeoutError) as error:
            warnings.append(f"cluster {name} was not checked: {str(error) or 'it does not respond'}")

    await asyncio.gather(*(read(name, member.client) for name, member in fleet.members.items()))
    namespaces = {name_of(obj): obj for obj in await list_if_served(federation, resources.NAMESPACES)}
    servers, record_sets = (
        await list_if_served(federation, _INGRESSES, GATEWAYS),
        await list_if_served(federation, own.DNS_RECORD_SETS),
    )
    for name, member in sorted(members.items()):
        has_gateway = "serviceGateway" in member.cluster["spec"]
        warnings += exports_over_limits(name, member.services, member.exports, has_gateway=has_gateway)
        warnings += dict.fromkeys((*_of_imports(member, members, namespaces), *_of_nodes(member, record_sets)))
    return [
        *warnings,
        *probes_over_limits(record_sets),
        *certificates_over_limits(servers),
        *await _of_overrides(fleet),
        *_of_wildcards(servers, await list_if_served(federation, issuers_in(GROUP)), zone),
        *await _of_secrets(fleet, [*servers, *await list_if_served(federation, SCHEDULES)]),
        *(
            f"the Pods of {ref_of(workload)} will be rejected, because the label {SESSION} is reserved"
            for workload in await list_if_served(federation, *WORKLOADS)
            if SESSION in labels_of(pod_template(workload) or {})
        ),
        *_of_roles(await list_if_served(federation, *_ROLES)),
    ]


def _of_roles(roles: Iterable[Object]) -> Iterator[str]:
    """Name the users' roles that can read Placements but not ProtectedApplications, which now have the state."""
    for role in roles:
        is_ours = name_of(role).startswith("system:") or name_of(role) == DASHBOARD_ROLE or role.get("aggregationRule")
        if not is_ours and _can_get(role, own.PLACEMENTS) and not _can_get(role, own.PROTECTED_APPLICATIONS):
            yield (
                f"{ref_of(role)} will not show whether an application is protected: "
                f"give it the same access to {own.PROTECTED_APPLICATIONS.plural} as to {own.PLACEMENTS.plural}"
            )


def _can_get(role: Object, kind: Resource) -> bool:
    return any(
        {"get", "*"}.intersection(rule.verbs)
        and {kind.group, "*"}.intersection(rule.api_groups)
        and resource_matches(rule.resources, kind.plural, "")
        for rule in rules_of(role)
    )


def _of_imports(member: _Member, members: Mapping[str, _Member], namespaces: Mapping[str, Object]) -> Iterator[str]:
    name = name_of(member.cluster)
    for key in map(key_of, member.exports):
        if not may_use(namespaces.get(key.namespace), member.cluster):
            yield f"ServiceExport {key} in {name} will be ignored, because its namespace may not use that cluster"
    for endpoint_slice in member.imported_slices:
        labels = labels_of(endpoint_slice)
        key, exporter = Key(key_of(endpoint_slice).namespace, labels[IMPORTED]), members.get(labels[CLUSTER_LABEL])
        if not may_use(namespaces.get(key.namespace), member.cluster):
            yield f"ServiceImport {key} in {name} will be deleted, because its namespace may not use that cluster"
        elif exporter is not None and exporter is not member and THROUGH_GATEWAY not in labels:
            network = labels_of(member.cluster).get(NETWORK)
            is_routed = bool(network) and network == labels_of(exporter.cluster).get(NETWORK)
            if any(key_of(obj) == key and why_clients_need_gateways(obj, is_routed) for obj in exporter.exports):
                yield (
                    f"ServiceImport {key} in {name} will lose its endpoints in {name_of(exporter.cluster)}, "
                    f"because no gateway enforces the export's annotation {CLIENT_NAMESPACES}"
                )


def _of_nodes(member: _Member, record_sets: Sequence[Object]) -> Iterator[str]:
    name, exposure = name_of(member.cluster), ingress_exposure({"spec": {}}, member.nodes)
    for node in member.nodes:
        if omitted := sorted(set(external_ips(node)).difference(one_per_family(external_ips(node)))):
            yield f"Node {name_of(node)} in {name} will not be published as {omitted[0]}: only its first address counts"
    probes = (probe for obj in record_sets for field in (PROBES, APPLICATION_PROBES) for probe in probes_of(obj, field))
    for probe in probes:
        if probe.cluster == name and probe.address in exposure.unconfirmed:
            planned, _ = plan_probes(probe._replace(port=0), [probe.address], exposure, listed_networks(member.cluster))
            if not planned:
                yield f"the Node address {probe.address} will not be probed: add it to {NETWORKS} of Cluster {name}"


def _of_wildcards(servers: Sequence[Object], issuers: Iterable[Object], zone: str) -> Iterator[str]:
    trusted = {name_of(obj): (obj["spec"].get("dns") or {}).get("trustedNamespaces") or () for obj in issuers}
    for key, request in requests_of(servers).items():
        if f"*.{zone}" in request.hosts and key.namespace not in trusted.get(request.issuer, ()):
            yield (
                f"certificate {key} for *.{zone} will not be renewed: add its namespace to "
                f"spec.dns.trustedNamespaces of CertificateIssuer {request.issuer}"
            )


async def _of_overrides(fleet: Fleet) -> list[str]:
    federation = fleet.federation
    policies = list(
        map(override_policy_of, await list_if_served(federation, own.OVERRIDE_POLICIES, own.CLUSTER_OVERRIDE_POLICIES))
    )
    if not policies:
        return []
    placed = {
        ref_of_template(obj)[:2] for obj in await list_if_served(federation, own.PLACEMENTS, own.CLUSTER_PLACEMENTS)
    }
    kinds = [kind for kind in (await preferred_resources(federation))[0] if (kind.group, kind.kind) in placed]
    return overrides_over_limits(
        await list_if_served(federation, *kinds), list(map(member_of, fleet.clusters.values())), policies
    )


async def _of_secrets(fleet: Fleet, candidates: Sequence[Object]) -> list[str]:
    stored = await list_if_served(fleet.federation, own.PROPAGATION_POLICIES, own.CLUSTER_PROPAGATION_POLICIES)
    policies, members = list(map(propagation_policy_of, stored)), list(map(member_of, fleet.clusters.values()))
    records = {ref_of_template(obj): record_of(obj) for obj in await list_if_served(fleet.federation, own.PLACEMENTS)}
    warnings = []
    for secret in await list_if_served(fleet.federation, resources.SECRETS):
        if (record := records.get(ref_of(secret))) is None:
            continue
        users = [
            (obj, policy_for(obj, policies))
            for obj in candidates
            if key_of(obj).namespace == key_of(secret).namespace and group_kind(obj) in user_kinds(secret)
            if name_of(secret) in secrets_of(obj)
        ]
        assigned = {assignment.cluster for assignment in record.clusters}
        policy = confined(secret, policy_for(secret, policies), users, members, assigned)
        if policy is not None and (lost := sorted(assigned - policy.affinities[0].names)):
            warnings.append(
                f"Secret {key_of(secret)} will be deleted in {', '.join(lost)}, unless a federated workload uses it "
                "there or a policy selects it by name"
            )
    return warnings
