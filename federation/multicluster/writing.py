"""Reconciles the imported objects in one member, writing only those that differ."""

import contextlib

import orjson

from cluster.api import resources
from cluster.api.printers.formats import condition
from cluster.api.resources import Resource
from cluster.clock import utc_now
from cluster.machinery.json_values import contains
from cluster.machinery.objects import Key, Object, annotations_of, key_of, labels_of
from cluster.machinery.status_errors import AlreadyExists, NotFound
from federation.multicluster.imported import Imported
from federation.multicluster.kinds import CLUSTER_LABEL, IMPORTED, derived_name, digest
from federation.multicluster.member import MulticlusterMember
from federation.multicluster.merge import Condition

MANAGER = "federation-imports"
_DIGEST = "federation.hanse.io/import-digest"
"""Annotation: the hash of what was applied. It reveals removed fields, which `contains` cannot see."""
_READY = Condition("Ready", "True", "Ready", "the Service is imported")


async def apply_import(member: MulticlusterMember, key: Key, wanted: Imported, *, keep: set[str]) -> None:
    """
    Apply an import. Endpoints are written first, so that the name never resolves to nothing.

    `keep` lists clusters whose state is unknown; their existing endpoints are kept. Raises ApiError.
    """
    if member.imports.get(key) is None:
        await _refuse_foreign_import(member, key)
    spec = dict(wanted.service_import["spec"])
    if wanted.service is not None:
        service = await put(member, resources.SERVICES, wanted.service, member.derived.get(key_of(wanted.service)))
        spec["ips"] = service["spec"].get("clusterIPs") or [service["spec"]["clusterIP"]]
        spec["ipFamilies"] = ["IPv6" if ":" in address else "IPv4" for address in spec["ips"]]
    for endpoint_slice in wanted.slices:
        await put(member, resources.ENDPOINT_SLICES, endpoint_slice, member.slices.get(key_of(endpoint_slice)))
    version = member.imports.resource.api_version
    body = {**wanted.service_import, "apiVersion": version, "spec": member.import_fields("spec", spec)}
    written = await put(member, member.imports.resource, body, member.imports.get(key), exact="spec")
    clusters = [{"cluster": name} for name in sorted({*wanted.clusters, *keep & _source_clusters(member, key)})]
    before = written.get("status") or {}
    ready = _READY.as_status(condition(before, _READY.type), utc_now())
    status = member.import_fields("status", {"clusters": clusters, "conditions": [ready]})
    if not contains(before, status):
        await member.client.patch(
            member.imports.resource, key.name, {"status": status}, namespace=key.namespace, subresource="status"
        )
    names = {key_of(wanted_slice) for wanted_slice in wanted.slices}
    for endpoint_slice in member.slices.by_index("import", str(key)):
        if key_of(endpoint_slice) not in names and _cluster_of(endpoint_slice) not in keep:
            await delete(member, resources.ENDPOINT_SLICES, key_of(endpoint_slice))
    if wanted.service is None:
        await _remove_service(member, key)


async def _refuse_foreign_import(member: MulticlusterMember, key: Key) -> None:
    """The cache has only the federation's own ServiceImports."""
    with contextlib.suppress(NotFound):
        present = await member.client.get(member.imports.resource, key.name, namespace=key.namespace)
        if IMPORTED not in labels_of(present):
            raise AlreadyExists(f"ServiceImport {key} exists, and the federation did not create it")


async def clear(member: MulticlusterMember, key: Key) -> None:
    """Delete an import, starting with the ServiceImport. Raises ApiError."""
    if member.imports.get(key) is not None:
        await delete(member, member.imports.resource, key)
    for endpoint_slice in member.slices.by_index("import", str(key)):
        await delete(member, resources.ENDPOINT_SLICES, key_of(endpoint_slice))
    await _remove_service(member, key)


async def _remove_service(member: MulticlusterMember, key: Key) -> None:
    service = Key(key.namespace, derived_name(key))
    if member.derived.get(service) is not None:
        await delete(member, resources.SERVICES, service)


def _source_clusters(member: MulticlusterMember, key: Key) -> set[str]:
    return {_cluster_of(endpoint_slice) for endpoint_slice in member.slices.by_index("import", str(key))}


def _cluster_of(endpoint_slice: Object) -> str:
    return str((endpoint_slice["metadata"].get("labels") or {}).get(CLUSTER_LABEL) or "")


async def put(
    member: MulticlusterMember, resource: Resource, wanted: Object, present: Object | None, *, exact: str = ""
) -> Object:
    """Apply the object if it differs and return the result. The field `exact` must have no extra keys."""
    content = orjson.dumps(wanted, option=orjson.OPT_SORT_KEYS).decode()
    annotations = {**annotations_of(wanted), _DIGEST: digest(content)}
    wanted = {**wanted, "metadata": {**wanted["metadata"], "annotations": annotations}}
    if member.owner:
        wanted = {**wanted, "metadata": {**wanted["metadata"], "ownerReferences": member.owner}}
    if present is not None and contains(present, wanted) and (not exact or _same_keys(present[exact], wanted[exact])):
        return present
    return await member.client.apply(resource, wanted, field_manager=MANAGER)


def _same_keys(first: Object, other: Object) -> bool:
    return first.keys() == other.keys()


async def delete(member: MulticlusterMember, resource: Resource, key: Key) -> None:
    try:
        await member.client.delete(resource, key.name, namespace=key.namespace)
    except NotFound:
        return
