"""Find the BackupSchedules that have failed, are overdue or are suspended, and the results of Drills."""

from cluster.backups.drills.schedule import describe_drill
from cluster.backups.kinds import DRILLS, SCHEDULES
from cluster.backups.schedules import problem_of
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.machinery.objects import key_of
from cluster.machinery.status_errors import NotFound
from cluster.wording import printable


async def read_backup_problems(client: ApiClient) -> tuple[list[str], list[str], list[str]]:
    """Return the problems, the suspended schedules and the results of the drills."""
    try:
        schedules = (await client.list(SCHEDULES))["items"]
    except NotFound:  # an older release
        return [], [], []
    problems = {key_of(schedule): problem_of(schedule, utc_now()) for schedule in schedules}
    suspended = [str(key_of(schedule)) for schedule in schedules if schedule["spec"].get("suspend")]
    lines = [printable(f"BackupSchedule {key} {problem}") for key, problem in problems.items() if problem]
    return lines, suspended, await _read_drills(client)


async def _read_drills(client: ApiClient) -> list[str]:
    try:
        drills = (await client.list(DRILLS))["items"]
    except NotFound:  # an older release
        return []
    return [printable(f"Drill {key_of(drill)} {describe_drill(drill, utc_now())}") for drill in drills]
