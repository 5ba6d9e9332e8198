"""Finds the missing or unsuitable classes, volumes and addresses that an API server accepts in a dry run."""

import re
from collections.abc import Collection, Sequence

from cluster.api.ingress_classes import IS_DEFAULT
from cluster.api.resources import SERVICES, Resource, named
from cluster.api.storage.claims import class_of_claim
from cluster.api.storage.classes import STORAGE_CLASSES
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.applications.changes.provided_volumes import obstacles
from cluster.data.applications.selection import list_all
from cluster.data.kinds import CLAIMS, kind_of, title_of
from cluster.machinery.objects import Object, annotations_of, key_of
from cluster.machinery.status_errors import ApiError
from federation.api.refs import Ref, ref_of
from federation.applications.dry_runs.refusals import Refusal, is_verdict
from federation.membership.storage_classes import why_not_shared

_NO_PORT = 65_536
_INGRESS_CLASSES = named("ingressclasses.networking.k8s.io")
_CLASSES = {
    ("", "PersistentVolumeClaim"): ("storageClassName", "storage.k8s.io", "StorageClass"),
    ("networking.k8s.io", "Ingress"): ("ingressClassName", "networking.k8s.io", "IngressClass"),
    ("gateway.networking.k8s.io", "Gateway"): ("gatewayClassName", "gateway.networking.k8s.io", "GatewayClass"),
}


async def missing_classes(
    client: ApiClient, objects: Sequence[Object], served: Collection[Resource], planned: Collection[Ref]
) -> list[Refusal]:
    """Raises ApiError."""
    users = dict[Ref, Object]()
    for obj in objects:
        field, group, kind = _CLASSES.get(ref_of(obj)[:2], ("", "", ""))
        if field and (name := (obj.get("spec") or {}).get(field)) and Ref(group, kind, "", name) not in planned:
            users.setdefault(Ref(group, kind, "", name), obj)
    refusals = []
    for ref, obj in users.items():
        resource = next((each for each in served if (each.group, each.kind) == ref[:2]), None)
        if resource is None or await get_or_none(client, resource, ref.name) is None:
            refusals.append(Refusal(f"lacks {ref.kind} {ref.name}, which {title_of(obj)} needs", ref))
    return refusals


async def unserved_ingresses(source: ApiClient, target: ApiClient, objects: Sequence[Object]) -> list[Refusal]:
    """Find an Ingress that names no class, and that a controller serves only in the source. Raises ApiError."""
    ingresses = (obj for obj in objects if ref_of(obj)[:2] == ("networking.k8s.io", "Ingress"))
    if not (unnamed := [obj for obj in ingresses if not obj["spec"].get("ingressClassName")]):
        return []
    had, has = [await list_all(client, _INGRESS_CLASSES) for client in (source, target)]
    if had and not has:
        return [Refusal(f"has no IngressClass, so nothing would serve {title_of(unnamed[0])}; install a controller")]
    had_default, has_default = (
        any(annotations_of(each).get(IS_DEFAULT) == "true" for each in own) for own in (had, has)
    )
    plain = (obj for obj in unnamed if "kubernetes.io/ingress.class" not in annotations_of(obj))
    if had_default and not has_default and (ingress := next(plain, None)):
        return [Refusal(f"has no default IngressClass, which {title_of(ingress)} needs")]
    return []


async def unsuitable_classes(client: ApiClient, objects: Sequence[Object]) -> list[Refusal]:
    """Find the ReadWriteMany claims that would stay pending, because their class is a copy of one for single nodes."""
    refusals = []
    for claim in (obj for obj in objects if kind_of(obj) == CLAIMS.kind):
        if "ReadWriteMany" in claim["spec"].get("accessModes", ()) and (name := class_of_claim(claim)):
            storage_class = await get_or_none(client, STORAGE_CLASSES, name)
            if storage_class and (why := why_not_shared(storage_class)):
                refusals.append(Refusal(f"cannot provision {title_of(claim)}: {why}"))
    return refusals


async def unavailable_volumes(
    client: ApiClient, namespace: str, claims: Sequence[Object], *, may_bind: bool
) -> list[Refusal]:
    """Find the claims that a restore would reject, or that would stay pending."""
    found = await obstacles(client, claims, namespace, may_bind=may_bind)
    advice = "reserve a volume for it there with spec.claimRef"
    return [
        Refusal(f"has no volume for the data: {error.why}; {advice}", prevents_start=True) for error in found.values()
    ]


async def taken_addresses(client: ApiClient, objects: Sequence[Object]) -> list[Refusal]:
    """Find the cluster IPs and node ports that other Services have. A dry run need not ask the allocators."""
    wanted = {address: obj for obj in objects for address in fixed_addresses(obj)}
    return [
        Refusal(f"has given {address} of {title_of(wanted[address])} to another Service")
        for service in (await list_all(client, SERVICES) if wanted else ())
        for address in fixed_addresses(service) & wanted.keys()
        if key_of(service) != key_of(wanted[address])
    ]


def fixed_addresses(obj: Object) -> set[str]:
    """Name what a Service competes for with those of other namespaces."""
    spec = obj["spec"] if ref_of(obj)[:2] == ("", "Service") else {}
    addresses = {spec.get("clusterIP"), *(spec.get("clusterIPs") or ())} - {None, "", "None"}
    return {*(f"cluster IP {each}" for each in addresses), *(f"node port {each}" for each in _node_ports(obj))}


def _node_ports(obj: Object) -> set[int]:
    spec = obj["spec"] if ref_of(obj)[:2] == ("", "Service") else {}
    ports = spec.get("healthCheckNodePort"), *(port.get("nodePort") for port in spec.get("ports") or ())
    return set(filter(None, ports))


async def ports_out_of_range(client: ApiClient, namespace: str, objects: Sequence[Object]) -> list[Refusal]:
    """Find the node ports that are outside the cluster's range, which a dry run does not check."""
    wanted = {port: obj for obj in objects for port in _node_ports(obj)}
    if not wanted or not (valid := await _node_port_range(client, namespace)):
        return []
    return [
        Refusal(f"has the node ports {valid[0]} to {valid[-1]}, and {title_of(obj)} needs {port}")
        for port, obj in wanted.items()
        if port not in valid
    ]


async def _node_port_range(client: ApiClient, namespace: str) -> range | None:
    """
    Return the cluster's range, or None if an admission rule or a missing permission hides it.

    Only the error of a real request names the range. This one creates nothing, because its number is no valid port.
    """
    spec = {"type": "NodePort", "ports": [{"port": 80, "nodePort": _NO_PORT}]}
    metadata = {"name": "hanse-node-port-range", "namespace": namespace}
    try:
        await client.create(SERVICES, {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec})
    except ApiError as error:
        if not is_verdict(error):
            raise
        if found := re.search("The range of valid ports is ([0-9]{1,5})-([0-9]{1,5})", error.message):
            return range(int(found[1]), int(found[2]) + 1)
    return None
