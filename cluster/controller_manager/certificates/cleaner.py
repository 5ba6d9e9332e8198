"""
Delete CertificateSigningRequests that were issued, denied, failed or left pending long ago.

Source: kube-controller-manager, pkg/controller/certificates/cleaner.
"""

import asyncio
import datetime as dt
import logging

from cluster.clock import utc_now
from cluster.controller_manager.certificates.signing import REQUESTS
from cluster.controller_manager.context import Context
from cluster.controller_manager.pods import condition
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, NotFound
from cluster.machinery.timestamps import parse_time

log = logging.getLogger(__name__)

POLL_INTERVAL = 3600.0
DECIDED, PENDING = dt.timedelta(hours=1), dt.timedelta(hours=24)
"""Retention periods for decided and pending requests."""


def is_expired(request: Object, now: dt.datetime) -> bool:
    """Return whether the request is past its retention period."""
    for kind in ("Denied", "Failed", "Approved"):
        entry = condition(request, kind)
        if entry is None or (kind == "Approved" and not (request.get("status") or {}).get("certificate")):
            continue
        return now - parse_time(entry.get("lastUpdateTime") or request["metadata"]["creationTimestamp"]) > DECIDED
    return now - parse_time(request["metadata"]["creationTimestamp"]) > PENDING


class CertificateCleaner:
    def __init__(self, context: Context) -> None:
        self._client = context.client
        self._requests = context.informers.of(REQUESTS)

    async def run(self) -> None:
        while True:
            for request in list(self._requests.list()):
                if is_expired(request, utc_now()):
                    await self._remove(request["metadata"]["name"])
            await asyncio.sleep(POLL_INTERVAL)

    async def _remove(self, name: str) -> None:
        try:
            await self._client.delete(REQUESTS, name)
        except NotFound:
            log.debug("CertificateSigningRequest %s was already deleted", name)
        except ApiError as error:
            log.warning("cannot delete CertificateSigningRequest %s, will retry: %s", name, error)
