"""
Keeps a member from promoting replicas during a failover, and lets the other Pods follow a replica that it has promoted.

Functions raise BackupError or ApiError. See federation/decisions/0062-the-member-acts-first.md.
"""

import logging
from collections.abc import Callable, Collection, Mapping

from msgspec.structs import replace

from cluster.api.resources import CONFIG_MAPS, PODS
from cluster.api.storage.replicas import NAME, NAMESPACE, Record, terms_in
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.replicas.records import RecordWriter
from cluster.machinery.objects import Object, name_of
from cluster.machinery.status_errors import ApiError, Conflict, Forbidden, NotFound

log = logging.getLogger(__name__)


async def hold_replicas(member: ApiClient, nodes: Mapping[str, str]) -> bool:
    """Hold all these volumes in one write. Return False, and hold none, if one is no longer on its dead node."""

    def are_in_place(records: Mapping[str, Record]) -> bool:
        return all(record.node == nodes[volume] for volume, record in records.items())

    def hold(stored: dict[str, Record]) -> dict[str, Record]:
        return _with_hold(stored, is_held=True) if are_in_place(stored) else {}

    return are_in_place(await RecordWriter(member).change(nodes, hold))


async def release_replicas(member: ApiClient, volumes: Collection[str], is_unneeded: Callable[[], bool]) -> None:
    """`is_unneeded` is asked after the records were read, because an operation may have begun meanwhile."""
    await RecordWriter(member).change(
        volumes, lambda stored: _with_hold(stored, is_held=False) if is_unneeded() else {}
    )


async def evict_from_given_up_nodes(member: ApiClient, pods: Collection[Object]) -> None:
    """
    Delete those of the Pods whose node has lost a volume to a promotion.

    The member would do that only after five minutes, and until then the application is down although its data is back.
    """
    try:
        terms = terms_in(await get_or_none(member, CONFIG_MAPS, NAME, NAMESPACE))
    except (Forbidden, ValueError) as error:  # the member's own eviction follows
        log.debug("cannot tell whether a replica was promoted: %s", error)
        return
    given_up = {term.node for term in terms if term.complete_until}
    for pod in (pod for pod in pods if pod["spec"]["nodeName"] in given_up):
        namespace, options = pod["metadata"]["namespace"], {"preconditions": {"uid": pod["metadata"]["uid"]}}
        try:
            await member.delete(PODS, name_of(pod), namespace=namespace, options=options)
        except (NotFound, Conflict):
            continue
        except ApiError as error:  # a webhook may have been on that node, and the caller's reading is still valid
            log.warning("cannot delete Pod %s/%s from its dead node: %s", namespace, name_of(pod), error)
        else:
            log.info("deleted Pod %s/%s, because its cluster has given up its node", namespace, name_of(pod))


def _with_hold(records: Mapping[str, Record], *, is_held: bool) -> dict[str, Record]:
    return {volume: replace(record, is_held=is_held) for volume, record in records.items()}
