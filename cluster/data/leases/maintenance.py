"""
Announces maintenance of a cluster to its federation, which then does not fail over with loss until it expires.

The federation creates the ConfigMap while the cluster has an application's data. Without it, nothing is announced.
"""

import logging
import math
import secrets
from functools import partial
from typing import Annotated

import msgspec

from cluster.api import resources
from cluster.client.rest import ApiClient, get_or_none
from cluster.machinery.objects import Object, annotations_of
from cluster.machinery.status_errors import NotFound
from cluster.waiting import Wait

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
_MAX_SECONDS = 3600


class Announcement(msgspec.Struct, frozen=True):
    id: Annotated[str, msgspec.Meta(pattern="^[0-9a-z]{1,32}$")]
    reason: Annotated[str, msgspec.Meta(max_length=300)]
    seconds: Annotated[int, msgspec.Meta(ge=1, le=_MAX_SECONDS)]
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


def keeps_pods_running(reason: str) -> bool:
    """Return whether an announcement's reason is a command that restarts only services."""
    return reason.startswith("provision ") and not reason.startswith("provision os-update")


def new_announcement(reason: str, seconds: int = SECONDS) -> Announcement:
    return Announcement(secrets.token_hex(6), reason[:300], min(seconds, _MAX_SECONDS))


async def announce(client: ApiClient, announcer: str, reason: str, seconds: int = SECONDS) -> str:
    """Replace the announcer's announcement. Return its ID, or an empty string without a federation. Raises ApiError."""
    return await publish(client, announcer, new_announcement(reason, seconds))


async def publish(client: ApiClient, announcer: str, announcement: Announcement) -> str:
    """Like `announce`. Repeating it changes nothing."""
    change = {"data": {announcer: msgspec.json.encode(announcement).decode()}}
    try:
        await client.patch(resources.CONFIG_MAPS, NAME, change, namespace=NAMESPACE)
    except NotFound:
        return ""
    return announcement.id


async def wait_received(client: ApiClient, announcement: str) -> None:
    """Wait until the federation has recorded the announcement, or no longer listens. Raises ApiError."""
    await Wait(math.inf, POLL_SECONDS).last_obstacle(partial(lacks_receipt, client, announcement))


async def lacks_receipt(client: ApiClient, announcement: str) -> bool:
    config_map = await _read(client)
    return config_map is not None and announcement not in annotations_of(config_map).get(RECEIVED, "").split()


async def end(client: ApiClient, announcer: str) -> None:
    """Shorten the announcer's announcement, if it has one. Raises ApiError."""
    present = announcements_in(await _read(client) or {}).get(announcer)
    if present is not None and present.seconds > RECOVERY_SECONDS:
        await announce(client, announcer, present.reason, RECOVERY_SECONDS)


async def _read(client: ApiClient) -> Object | None:
    return await get_or_none(client, resources.CONFIG_MAPS, NAME, NAMESPACE)
