"""
Labels a legacy token's Secret with the date of its last use, so that unused tokens can be cleaned up.

Source: kubernetes, pkg/serviceaccount/legacy.go.
"""

import datetime
import logging
from collections.abc import Callable

from cluster.api import resources
from cluster.apiserver.requests import ObjectWriter
from cluster.clock import unix_time
from cluster.machinery.objects import Object, copy_object, key_of
from cluster.machinery.status_errors import ApiError
from cluster.pki.legacy_tokens import LAST_USED

log = logging.getLogger(__name__)


class LegacyTokenUse:
    def __init__(self, writer: ObjectWriter, *, clock: Callable[[], float] = unix_time) -> None:
        self._writer = writer
        self._clock = clock

    async def record_use(self, secret: Object) -> None:
        """Update the label, at most once per day and Secret. A failed write is retried at the next use."""
        today = datetime.datetime.fromtimestamp(self._clock(), datetime.UTC).date()
        noted = (secret["metadata"].get("labels") or {}).get(LAST_USED)
        if noted in (str(today), str(today + datetime.timedelta(days=1))):  # other apiservers' clocks may be ahead
            return
        changed = copy_object(secret)
        changed["metadata"]["labels"] = {**(changed["metadata"].get("labels") or {}), LAST_USED: str(today)}
        try:
            await self._writer.update(resources.SECRETS, changed)
        except ApiError as error:
            log.info("cannot record the use of the token in secret %s: %s", key_of(secret), error)
