"""Find the BackupSchedules that have failed, are overdue or are suspended."""

from cluster.backups.kinds import SCHEDULES
from cluster.backups.schedules import problem_of
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.machinery.objects import key_of
from cluster.machinery.status_errors import NotFound
from cluster.wording import printable


async def read_backup_problems(client: ApiClient) -> tuple[list[str], list[str]]:
    """Return the problems, and the suspended schedules."""
    try:
        schedules = (await client.list(SCHEDULES))["items"]
    except NotFound:  # an older release
        return [], []
    problems = {key_of(schedule): problem_of(schedule, utc_now()) for schedule in schedules}
    suspended = [str(key_of(schedule)) for schedule in schedules if schedule["spec"].get("suspend")]
    return [printable(f"BackupSchedule {key} {problem}") for key, problem in problems.items() if problem], suspended
