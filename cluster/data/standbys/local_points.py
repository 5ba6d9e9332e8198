"""Keeps recent recovery points in the application's own volumes too. See federation/decisions/0041-warm-standby.md."""

import logging
from collections.abc import Sequence

from cluster.data.copies.instant.copies import InstantCopies
from cluster.data.errors import BackupError
from cluster.data.standbys.record import StandbyCopy
from cluster.data.standbys.series import LOCAL_TIME
from cluster.data.waiting import for_each
from cluster.machinery.status_errors import ApiError

log = logging.getLogger(__name__)


async def keep_locally(
    source: InstantCopies, previous: StandbyCopy, claims: Sequence[str], points: Sequence[StandbyCopy], percent: int
) -> None:
    """
    Let the source keep the copies of these claims in `previous`, and only those earlier ones that are still `points`.

    The standby's bound on space thus holds in the source too. A failure only makes a later restore send a difference.
    """

    async def keep(claim: str) -> None:
        wanted = {point.copy_of(claim) for point in points}
        try:
            for copy in await source.copies(claim):
                if copy.kept_until and copy.name not in wanted:
                    await source.drop(claim, copy.name)
                elif copy.name == previous.copy_of(claim) and copy.name in wanted:
                    await source.keep(claim, copy.name, percent, int(LOCAL_TIME.total_seconds()))
        except (BackupError, ApiError) as error:
            log.info("claim %s cannot keep a recovery point: %s", claim, error)

    await for_each(claims, keep)
