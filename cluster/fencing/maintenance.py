"""
Announces maintenance of a cluster to its federation, which then does not fail over with loss until it expires.

The federation creates the ConfigMap while the cluster has an application's data. Without it, nothing is announced.
"""

import asyncio
import logging
import secrets
from typing import Annotated

import msgspec

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object, annotations_of
from cluster.machinery.status_errors import NotFound

log = logging.getLogger(__name__)

NAMESPACE, NAME = "kube-system", "hanse-maintenance"
RECEIVED = "federation.hanse.io/received"
"""Annotation of the ConfigMap: the IDs of the announcements that the federation has recorded."""
SECONDS = 900
"""How long an announcement lasts. That covers the reboot of a slow server."""
RECOVERY_SECONDS = 60
"""How long one lasts after the maintenance, until the federation has seen the cluster's nodes again."""
MAX_ANNOUNCEMENTS = 16
POLL_SECONDS = 0.25


class Announcement(msgspec.Struct, frozen=True):
    id: Annotated[str, msgspec.Meta(pattern="^[0-9a-z]{1,32}$")]
    reason: Annotated[str, msgspec.Meta(max_length=300)]
    seconds: Annotated[int, msgspec.Meta(ge=1, le=3600)]
    """Counted from the moment at which the federation receives it, so that no two clocks are compared."""


def announcements_in(config_map: Object) -> dict[str, Announcement]:
    """Return the valid announcements by their announcers."""
    valid = {}
    for announcer, text in sorted((config_map.get("data") or {}).items()):
        try:
            valid[announcer] = msgspec.json.decode(text, type=Announcement)
        except msgspec.DecodeError as error:
            log.debug("ignoring the announcement %s: %s", announcer, error)
    return valid


async def announce(client: ApiClient, announcer: str, reason: str, seconds: int = SECONDS) -> str:
    """Replace the announcer's announcement. Return its ID, or an empty string without a federation. Raises ApiError."""
    announcement = Announcement(secrets.token_hex(6), reason[:300], seconds)
    change = {"data": {announcer: msgspec.json.encode(announcement).decode()}}
    try:
        await client.patch(resources.CONFIG_MAPS, NAME, change, namespace=NAMESPACE)
    except NotFound:
        return ""
    return announcement.id


async def wait_received(client: ApiClient, announcement: str) -> None:
    """Wait until the federation has recorded the announcement, or no longer listens. Raises ApiError."""
    while config_map := await _read(client):
        if announcement in annotations_of(config_map).get(RECEIVED, "").split():
            return
        await asyncio.sleep(POLL_SECONDS)


async def end(client: ApiClient, announcer: str) -> None:
    """Shorten the announcer's announcement, if it has one. Raises ApiError."""
    present = announcements_in(await _read(client) or {}).get(announcer)
    if present is not None and present.seconds > RECOVERY_SECONDS:
        await announce(client, announcer, present.reason, RECOVERY_SECONDS)


async def _read(client: ApiClient) -> Object | None:
    try:
        return await client.get(resources.CONFIG_MAPS, NAME, namespace=NAMESPACE)
    except NotFound:
        return None
