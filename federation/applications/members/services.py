"""Reads which Services of other namespaces the workloads in a member use. Every function raises ApiError."""

from collections.abc import Collection, Iterable, Mapping

from cluster.api.quota import is_terminal
from cluster.api.resources import CONFIG_MAPS, ENDPOINT_SLICES, PODS, SECRETS, SERVICES, by_kind
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.applications.selection import list_all
from cluster.data.kinds import SESSION, WORKLOADS
from cluster.data.waiting import for_each
from cluster.machinery.objects import Key, Object, key_of, labels_of
from federation.api.refs import Ref
from federation.applications.inventory.services import ServiceUse, possible_uses, settings_of
from federation.placement.workloads import is_finished


async def read_uses(member: ApiClient, namespace: str = "", elsewhere: Collection[Key] = ()) -> list[ServiceUse]:
    """Return the uses, in one namespace or in all, of the Services that exist in the member or `elsewhere`."""

    async def read(ref: Ref) -> Object:
        return (
            await get_or_none(member, SECRETS if ref.kind == SECRETS.kind else CONFIG_MAPS, ref.name, ref.namespace)
            or {}
        )

    listed = [obj for kind in (*WORKLOADS, PODS) for obj in await list_all(member, kind, namespace)]
    workloads = list(filter(_is_declared_workload, listed))
    refs = sorted({ref for workload in workloads for ref in settings_of(workload)})
    settings = dict(zip(refs, await for_each(refs, read), strict=True))
    uses = possible_uses([*workloads, *await list_all(member, SERVICES, namespace)], settings)
    existing = {*elsewhere, *map(key_of, await list_all(member, SERVICES) if uses else ())}
    return [use for use in uses if use.service in existing]


def _is_declared_workload(obj: Object) -> bool:
    """Return whether it runs Pods, and no other built-in workload has the same template."""
    owners = (by_kind(each["apiVersion"], each["kind"]) for each in obj["metadata"].get("ownerReferences") or ())
    is_over = is_terminal(obj) if obj["kind"] == PODS.kind else obj["kind"] == "Job" and is_finished(obj)
    return not (is_over or SESSION in labels_of(obj) or obj["spec"].get("replicas") == 0 or any(owners))


async def unserved_uses(uses: Iterable[ServiceUse], members: Mapping[str, ApiClient]) -> dict[Key, str]:
    """Describe one use of each Service that one of the members does not serve. Shared tools run in all of them."""
    first: dict[Key, ServiceUse] = {}
    for use in uses:
        first.setdefault(use.service, use)
    described = {}
    for service, use in first.items():
        if lacking := [name for name, member in members.items() if not await _serves(member, service)]:
            described[service] = f"{use}, which does not run in {' or '.join(lacking)}"
    return described


async def _serves(member: ApiClient, key: Key) -> bool:
    """Return whether the Service exists, and has a Pod if it selects any. That Pod may be restarting."""
    if (service := await get_or_none(member, SERVICES, key.name, key.namespace)) is None:
        return False
    if not service["spec"].get("selector"):
        return True
    slices = await list_all(member, ENDPOINT_SLICES, key.namespace, f"kubernetes.io/service-name={key.name}")
    return any(each.get("endpoints") for each in slices)
