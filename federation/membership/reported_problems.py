"""
Brings a member's problems into its Cluster's status, and marks the member while the federation sends them.

The federation does that for a push-mode member, and the agent for a pull-mode member.
"""

import asyncio
import datetime as dt
import logging
import re

import msgspec

from cluster.api.problems.kinds import FORWARDED_UNTIL
from cluster.api.problems.records import place_of
from cluster.api.resources import NAMESPACES
from cluster.client.rest import ApiClient, get_or_none
from cluster.clock import utc_now
from cluster.machinery.objects import Object, annotations_of
from cluster.machinery.status_errors import ApiError
from cluster.machinery.timestamps import format_time
from cluster.notifications.listing import ProblemList, read_problems
from cluster.notifications.tracking import is_due
from cluster.problems import Problem, Ref, Severity
from cluster.version import PREVIOUS, VERSION, version_numbers
from cluster.wording import printable
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.membership.versions import AGENT, MEMBER

log = logging.getLogger(__name__)

FIELD, HAS_RECEIVER = "problems", "hasReceiver"
"""The fields of Cluster.status."""
WORKLOAD_KINDS = frozenset({"Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ReplicationController"})
MAX_URGENT, MAX_CAUSES, MAX_TEXT = 10, 40, 500
"""The Cluster's schema has limits too, because an agent writes the field itself."""
READ_SECONDS = 5.0
MARK_LIFETIME = dt.timedelta(hours=2)


class Reported(msgspec.Struct, frozen=True, omit_defaults=True, rename="camel"):
    """A member's problem that is critical, or says why a workload lacks Pods."""

    reason: str
    message: str
    id: str = ""
    about: Ref | None = None
    cause: str = ""
    is_urgent: bool = False
    """It is critical, and no other problem explains it."""
    is_due: bool = False
    """It has outlasted its delay."""
    is_explained: bool = False


class Report(msgspec.Struct, frozen=True):
    items: tuple[Reported, ...] = ()
    omitted: int = 0
    """The number of urgent problems that are not among the items."""
    unknown: str = ""
    """A sentence that says why the member may have other problems."""


def lacks_list(cluster: Object) -> bool:
    """Return whether the member is another distribution, or it or its agent runs the previous release."""
    status = cluster.get("status") or {}
    versions = status.get(MEMBER) or "", status.get(AGENT) or VERSION
    return min(map(version_numbers, versions)) <= version_numbers(PREVIOUS)


def report_in(cluster: Object) -> Report:
    """Return the stored report, without control characters."""
    report = msgspec.convert((cluster.get("status") or {}).get(FIELD) or {}, Report)
    items = (msgspec.structs.replace(each, message=printable(each.message)) for each in report.items)
    return Report(tuple(items), report.omitted, printable(report.unknown))


def report_of(listed: ProblemList) -> Report:
    urgent = [each for each in listed.problems if _is_urgent(each)]
    others = (each for each in listed.problems if each not in urgent[:MAX_URGENT])
    causes = [each for each in others if each.about and each.about.kind in WORKLOAD_KINDS and not each.acknowledged]
    items = [_reported(each, listed.time, is_urgent=True) for each in urgent[:MAX_URGENT]]
    items += [_reported(each, listed.time, is_urgent=False) for each in causes[:MAX_CAUSES]]
    return Report(tuple(items), len(urgent[MAX_URGENT:]), listed.unknown[:MAX_TEXT])


def _is_urgent(problem: Problem) -> bool:
    return problem.severity is Severity.CRITICAL and not problem.is_explained


def _reported(problem: Problem, time: dt.datetime | None, *, is_urgent: bool) -> Reported:
    """Convert a problem. `time` is that of the last check, so only the member's clock decides whether it is due."""
    about = problem.about
    return Reported(
        _word(problem.reason),
        problem.message[:MAX_TEXT],
        place_of(problem)[1].name,
        about and Ref(about.kind[:63], about.namespace[:63], about.name[:253]),
        _word(problem.cause),
        is_urgent,
        is_urgent and time is not None and is_due(problem, time.timestamp()),
        problem.is_explained,
    )


def _word(text: str) -> str:
    return re.sub(r"[^A-Za-z0-9]", "", text)[:63]


async def collect_problems(member: ApiClient, cluster: Object) -> Object:
    """Return the field of Cluster.status, or nothing for a member without a list. An error becomes part of it."""
    if lacks_list(cluster):
        return {}
    try:
        async with asyncio.timeout(READ_SECONDS):
            report = report_of(await read_problems(member))
    except (ApiError, TimeoutError, ValueError, KeyError, TypeError) as error:  # a member can answer anything
        why = f"Its list cannot be read: {str(error) or 'no response'}."
        report = msgspec.structs.replace(report_in(cluster), unknown=why[:MAX_TEXT])
    if cluster["status"].get(HAS_RECEIVER) and not report.unknown:
        await _renew_mark(member)
    return {FIELD: msgspec.json.decode(msgspec.json.encode(report))}


async def _renew_mark(member: ApiClient) -> None:
    """Tell the member that it needs no receiver of its own. The mark ends by itself, as a federation can vanish."""
    try:
        async with asyncio.timeout(READ_SECONDS):
            namespace, now = await get_or_none(member, NAMESPACES, SYSTEM_NAMESPACE), utc_now()
            if namespace and annotations_of(namespace).get(FORWARDED_UNTIL, "") < format_time(now + MARK_LIFETIME / 2):
                change = {"metadata": {"annotations": {FORWARDED_UNTIL: format_time(now + MARK_LIFETIME)}}}
                await member.patch(NAMESPACES, SYSTEM_NAMESPACE, change)
    except (ApiError, TimeoutError) as error:
        log.warning("cannot mark a member whose problems are forwarded: %s", str(error) or "no response")
