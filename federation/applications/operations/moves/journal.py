"""
The unfinished moves of Hanse 0.2.0, whose command kept the record in a ConfigMap and gave orders with annotations.

An operation takes one over when the operator repeats the command. Every function raises Refused or ApiError.
"""

import contextlib
from collections.abc import Iterable

from cluster.api.resources import CONFIG_MAPS, Resource
from cluster.client.rest import ApiClient
from cluster.data.kinds import SCHEDULES
from cluster.earlier_releases import for_releases_until
from cluster.machinery.status_errors import NotFound
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.records.requests import MOVING, STOPPED_IN
from federation.api.refs import Ref
from federation.applications.operations.moves.policies import WORKLOAD_KINDS
from federation.applications.operations.moves.record import MoveRecord, decode_record


@for_releases_until("0.2.0")
async def read(federation: ApiClient, namespace: str) -> MoveRecord | None:
    try:
        stored = await federation.get(CONFIG_MAPS, f"move-{namespace}", namespace=SYSTEM_NAMESPACE)
    except NotFound:
        return None
    return decode_record((stored.get("data") or {}).get("record", ""), f"ConfigMap {SYSTEM_NAMESPACE}/move-{namespace}")


@for_releases_until("0.2.0")
async def delete(federation: ApiClient, record: MoveRecord) -> None:
    """Delete the ConfigMap and the marks of the schedules. A command that still runs stops at its next write."""
    namespace = record.request.namespace
    with contextlib.suppress(NotFound):
        await federation.delete(CONFIG_MAPS, f"move-{namespace}", namespace=SYSTEM_NAMESPACE)
    for name in record.templates.schedules:
        await _annotate(federation, SCHEDULES, namespace, name, {MOVING: None})


@for_releases_until("0.2.0")
async def stop_in(federation: ApiClient, workloads: Iterable[Ref], cluster: str | None) -> None:
    """Stop workloads with the annotation. If an order replaced it, they could run for a moment in between."""
    for ref in workloads:
        await _annotate(federation, WORKLOAD_KINDS[ref.group, ref.kind], ref.namespace, ref.name, {STOPPED_IN: cluster})


@for_releases_until("0.2.0")
async def _annotate(
    federation: ApiClient, kind: Resource, namespace: str, name: str, annotations: dict[str, str | None]
) -> None:
    with contextlib.suppress(NotFound):  # a deleted template neither runs nor fails over
        await federation.patch(kind, name, {"metadata": {"annotations": annotations}}, namespace=namespace)
