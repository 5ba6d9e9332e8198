"""`federate migrate move --copy`, which gives a member the classes and CRDs that an application needs there."""

from collections.abc import Sequence

from cluster.data.applications.changes.creation import Created
from cluster.data.errors import BackupError
from cluster.machinery.status_errors import ApiError
from federation.applications.dry_runs.prerequisites import copy_prerequisites
from federation.errors import FederateError, UnreachableError
from federation.host.fleet import fleet
from federation.host.home import Home


async def copy(home: Home, objects: Sequence[str], source: str, target: str) -> Created:
    """Raises FederateError."""
    what = f"cannot copy from {source} to {target}"
    async with fleet(home, (source, target)) as members:
        try:
            return await copy_prerequisites(members.member(source).client, members.member(target).client, objects)
        except BackupError as error:
            next_step = error.next_step or "Fix the error and run the same command again."
            raise FederateError(what, why=error.why, next_step=next_step) from error
        except (ApiError, TimeoutError) as error:
            why = str(error) or "the request timed out"
            raise UnreachableError(what, why=why, next_step="Run the same command again.") from error
