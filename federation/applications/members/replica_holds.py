"""
Keeps a member from promoting replicas during a failover.

Functions raise BackupError or ApiError. See federation/decisions/0062-the-member-acts-first.md.
"""

from collections.abc import Callable, Collection, Mapping

from msgspec.structs import replace

from cluster.api.storage.replicas import Record
from cluster.client.rest import ApiClient
from cluster.data.replicas.records import RecordWriter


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


def _with_hold(records: Mapping[str, Record], *, is_held: bool) -> dict[str, Record]:
    return {volume: replace(record, is_held=is_held) for volume, record in records.items()}
