"""
Suspends the BackupSchedules that only a member has in a protected namespace, and resumes them after the protection.

Such a schedule stays in its cluster. After a failover, it would take empty backups and report the data as lost.
"""

from collections.abc import Mapping
from typing import NamedTuple

from cluster.client.rest import ApiClient
from cluster.data.applications.selection import list_all
from cluster.data.kinds import REPLACED, SCHEDULES
from cluster.machinery.objects import annotations_of, name_of
from federation.membership.retention.marks import is_managed
from federation.placement.not_propagated import is_propagated


class OwnSchedule(NamedTuple):
    cluster: str
    name: str
    repository: str


async def running_schedules(members: Mapping[str, ApiClient], namespace: str) -> list[OwnSchedule]:
    """
    Return the schedules to suspend. Raises ApiError.

    One that its owner has labeled as local keeps running. The namespace's name is that of the federation's schedule.
    """
    return [
        OwnSchedule(cluster, name_of(each), each["spec"]["repository"]["url"])
        for cluster, member in members.items()
        for each in await list_all(member, SCHEDULES, namespace)
        if is_propagated(each) and name_of(each) != namespace and not (is_managed(each) or each["spec"].get("suspend"))
    ]


async def suspend(member: ApiClient, namespace: str, name: str) -> None:
    patch = {"metadata": {"annotations": {REPLACED: "true"}}, "spec": {"suspend": True}}
    await member.patch(SCHEDULES, name, patch, namespace=namespace, field_manager="federate")


async def resume(member: ApiClient, namespace: str) -> list[str]:
    """Resume the schedules that `suspend` has suspended, and return their names. Raises ApiError."""
    names = [name_of(each) for each in await list_all(member, SCHEDULES, namespace) if REPLACED in annotations_of(each)]
    for name in names:
        patch = {"metadata": {"annotations": {REPLACED: None}}, "spec": {"suspend": False}}
        await member.patch(SCHEDULES, name, patch, namespace=namespace, field_manager="federate")
    return names
