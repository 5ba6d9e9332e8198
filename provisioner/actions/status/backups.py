"""Find the BackupSchedules that need attention, and the results of Drills."""

from dataclasses import dataclass, field

from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.data.backups.drill_schedule import describe_drill
from cluster.data.backups.history.inconsistency import ANY_CLUSTER
from cluster.data.backups.holds.holding import held_copies
from cluster.data.backups.schedules import (
    COMPLETE,
    CONSISTENT,
    HOOKS_RUN,
    INSTANT,
    RETENTION_COMPLETE,
    failure_of,
    omission_of,
    overlooked_hooks,
    problem_of,
    warnings_of,
    why_destructible,
)
from cluster.data.kinds import DRILLS, REPLACED, SCHEDULES
from cluster.machinery.objects import annotations_of, key_of
from cluster.wording import printable
from provisioner.actions.lost_data.restore import list_if_served


@dataclass(frozen=True, slots=True)
class Backups:
    problems: list[str] = field(default_factory=list)
    suspended: list[str] = field(default_factory=list)
    drills: list[str] = field(default_factory=list)
    destructible: dict[str, str] = field(default_factory=dict)
    undecided: dict[str, str] = field(default_factory=dict)
    omissions: dict[str, str] = field(default_factory=dict)
    held: dict[str, list[str]] = field(default_factory=dict)


async def read_backups(client: ApiClient, cluster: str = ANY_CLUSTER) -> Backups:
    schedules, drills = await list_if_served(client, SCHEDULES), await list_if_served(client, DRILLS)
    problems = {key_of(schedule): problem_of(schedule, utc_now()) for schedule in schedules}
    suspended = [
        str(key_of(each)) for each in schedules if each["spec"].get("suspend") and REPLACED not in annotations_of(each)
    ]
    lines = [printable(f"BackupSchedule {key} {problem}") for key, problem in problems.items() if problem]
    lines = [line.replace(f" {ANY_CLUSTER} ", f" {cluster} ") for line in lines]
    results = [printable(f"Drill {key_of(drill)} {describe_drill(drill, utc_now())}") for drill in drills]
    destructible = {str(key_of(each)): printable(why) for each in schedules if (why := why_destructible(each))}
    undecided = {
        str(key_of(each)): printable(why) for each in schedules if (why := failure_of(each, RETENTION_COMPLETE))
    }
    notes = {
        str(key_of(each)): (
            "" if failure_of(each, COMPLETE) else omission_of(each),
            overlooked_hooks(each),
            "" if omission_of(each) or failure_of(each, HOOKS_RUN) else warnings_of(each),  # they would repeat those
            "" if failure_of(each, CONSISTENT) else failure_of(each, INSTANT),
        )
        for each in schedules
    }
    omissions = {key: printable(" ".join(filter(None, texts))) for key, texts in notes.items() if any(texts)}
    return Backups(lines, suspended, results, destructible, undecided, omissions, await held_copies(client))
