"""Prepares the new namespaces of a drill: isolates them, proves that, and gives them production's names and limits."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from cluster.api.drill_dns import SERVICE
from cluster.api.quota import usage_of
from cluster.api.resources import NAMESPACES, PODS, REPLICA_SETS, SERVICES, named
from cluster.client.rest import ApiClient
from cluster.data.applications.changes.creation import Author
from cluster.data.applications.changes.privileges import namespace_administrator
from cluster.data.applications.objects import cleaned
from cluster.data.applications.selection import list_all
from cluster.data.backups.isolation.names import Names, ResolvConf
from cluster.data.backups.isolation.policies import dns_policy, isolating_policy
from cluster.data.backups.isolation.probe import Probe, running_probe
from cluster.data.backups.isolation.readiness import Readiness
from cluster.data.backups.isolation.resolver import ClusterDns, find_cluster_dns, resolver_objects, usual_cluster_dns
from cluster.data.copies.pods.start import default_image
from cluster.data.distribution import is_upstream
from cluster.data.errors import BackupError
from cluster.data.kinds import NETWORK_POLICIES
from cluster.data.waiting import wait_until
from cluster.machinery.objects import Object, name_of
from cluster.machinery.quantity import Quantity
from cluster.machinery.status_errors import Forbidden
from cluster.waiting import Wait

_QUOTAS, _LIMIT_RANGES, _SLICES = map(named, ("resourcequotas", "limitranges", "endpointslices.discovery.k8s.io"))
_QUOTA_SECONDS, _START_SECONDS, _ANSWER_SECONDS = 60, 180, 30


@dataclass(frozen=True, slots=True)
class Confinement:
    names: Names
    without_resolver: str
    """Why the drill has no resolver, or empty."""
    node_seconds: float
    """How long the cluster took to provide a node."""


@dataclass(frozen=True, slots=True)
class _Resolver:
    address: str = ""
    problem: str = ""
    objects: Sequence[Object] = ()


async def confine(client: ApiClient, namespaces: Mapping[str, str], *, image: str, reaches_api: bool) -> Confinement:
    """
    Prepare the temporary namespace of each of production's, which are the keys. Their Pods reach each other.

    `image` has BusyBox, or is empty for the default. Raises BackupError or ApiError.
    """
    temporary, image = list(namespaces.values()), image or await default_image(client)
    api_servers = await _api_servers(client) if reaches_api else []
    for name in temporary:
        await client.create(NETWORK_POLICIES, isolating_policy(name, temporary, api_servers))
    first = await client.get(NAMESPACES, temporary[0])
    async with namespace_administrator(client, temporary[0]) as author, running_probe(author, first, image) as probe:
        await probe.prove_isolation()
        defaults = await probe.resolv_conf()
        resolver = await _open_dns(probe, namespaces, defaults)
    for source, name in namespaces.items():
        await _copy_limits(client, source, name, resolver.objects if name == temporary[0] else ())
    return Confinement(Names(namespaces, defaults, image, resolver.address), resolver.problem, probe.node_seconds)


async def isolate(client: ApiClient, namespace: str, name: str, image: str) -> None:
    """Isolate one namespace like a drill's, but leave it its own names and limits. `name` is that of the policy."""
    await client.create(NETWORK_POLICIES, isolating_policy(namespace, [namespace], (), name))
    owner, image = await client.get(NAMESPACES, namespace), image or await default_image(client)
    async with running_probe(Author(client), owner, image, _START_SECONDS) as probe:
        await probe.prove_isolation()
        defaults = await probe.resolv_conf()
    try:
        dns = await find_cluster_dns(client, defaults)
    except Forbidden:  # a tenant cannot read other namespaces
        dns = usual_cluster_dns(defaults)
    await client.create(NETWORK_POLICIES, dns_policy(namespace, dns.addresses, dns.services, name))


async def _open_dns(probe: Probe, namespaces: Mapping[str, str], defaults: ResolvConf) -> _Resolver:
    """Let the Pods ask the cluster's DNS, and start the drill's own resolver where that is possible."""
    client = probe.author.client
    dns, objects, address = await find_cluster_dns(client, defaults), [], ""
    if dns.coredns or (dns.addresses and not await is_upstream(client)):
        service, *workloads = objects = resolver_objects(namespaces, defaults.domain, dns)
        address = (await probe.author.create(SERVICES, service))["spec"]["clusterIP"]
        for workload in workloads:
            await probe.author.create(REPLICA_SETS, workload)
    for name in namespaces.values():
        await client.create(NETWORK_POLICIES, dns_policy(name, filter(None, [*dns.addresses, address]), dns.services))
    if not address:
        return _Resolver(problem="the cluster's DNS is not CoreDNS" if dns.addresses else "the cluster has no DNS")
    problem = await _why_silent(probe, f"{SERVICE}.{next(iter(namespaces))}.svc.{defaults.domain}", address, dns)
    if problem and dns.coredns:  # its Pod would pass for a part of the application that does not start
        await probe.author.patch(REPLICA_SETS, {"metadata": objects[-1]["metadata"], "spec": {"replicas": 0}})
    return _Resolver("" if problem else address, problem, objects)


async def _why_silent(probe: Probe, name: str, address: str, dns: ClusterDns) -> str:
    """Wait until the resolver answers with its own address for production's name of its Service."""

    async def is_silent() -> bool:
        return not await probe.resolves(name, address, server=address)

    if dns.coredns:
        readiness = Readiness(probe.author.client, probe.namespace)
        try:
            await wait_until(lambda: readiness.of_workloads([(REPLICA_SETS, SERVICE)]), _START_SECONDS)
        except BackupError as error:
            return f"the drill's CoreDNS did not start: {error.why}"
    if not await Wait(_ANSWER_SECONDS).last_obstacle(is_silent):
        return ""
    advice = ". It needs CoreDNS 1.8.4 or later" if dns.coredns else ""
    return f"the drill's name server did not answer{advice}"


async def _copy_limits(client: ApiClient, source: str, name: str, own_objects: Sequence[Object]) -> None:
    async def uncounted() -> str:
        quotas = await list_all(client, _QUOTAS, name)
        waiting = [
            quota for quota in quotas if quota["spec"].get("hard") and not (quota.get("status") or {}).get("used")
        ]
        return f"ResourceQuota {name_of(waiting[0])} has no status" if waiting else ""

    for limit in await list_all(client, _LIMIT_RANGES, source):
        await client.create(_LIMIT_RANGES, cleaned(limit, name))
    for quota in await list_all(client, _QUOTAS, source):
        await client.create(_QUOTAS, _with_room_for(cleaned(quota, name), own_objects))
    await wait_until(uncounted, _QUOTA_SECONDS)


def _with_room_for(quota: Object, objects: Iterable[Object]) -> Object:
    """Raise a quota by what the resolver uses, so that the application has as much as in production."""
    usages = []
    for obj in objects:
        if obj["kind"] == SERVICES.kind:
            usages.append(usage_of(SERVICES.qualified, obj))
        else:
            usages += [usage_of(REPLICA_SETS.qualified, obj), usage_of(PODS.qualified, obj["spec"]["template"])]
    hard = quota["spec"].get("hard") or {}
    for usage in usages:
        hard |= {key: str(Quantity.parse(hard[key]) + usage[key]) for key in hard.keys() & usage.keys()}
    return quota


async def _api_servers(client: ApiClient) -> list[tuple[str, int]]:
    return [
        (address, port["port"])
        for entry in await list_all(client, _SLICES, "default", "kubernetes.io/service-name=kubernetes")
        for endpoint in entry.get("endpoints") or ()
        for address in endpoint["addresses"]
        for port in entry.get("ports") or ()
    ]
