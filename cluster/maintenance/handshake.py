"""A member's side of the handshake before each drain and reboot, for the window and for `provision os-update`."""

from msgspec.structs import replace

from cluster.api.resources import CONFIG_MAPS
from cluster.client.rest import ApiClient
from cluster.data.leases import maintenance as announcements
from cluster.machinery.objects import Object
from cluster.maintenance.permission import NAME, NAMESPACE, REQUEST, Request, answer_in, request_in
from cluster.maintenance.records import encode
from cluster.waiting import Wait

NOTICE_SECONDS = 45.0
"""How long a federation takes at most to find a new ConfigMap, and to ask to be consulted."""
RECEIPT_SECONDS = 60.0
VALID_SECONDS = 60
"""How long a confirmation counts. A stored grant alone would also count after the federation has failed."""


class Handshake:
    """
    Puts an announcement into the request for the turn. The federation grants it and suspends failovers in one answer.

    Without a turn, or with a federation that cannot answer so, it announces as a node does that shuts down.
    """

    def __init__(self, client: ApiClient, announcer: str) -> None:
        self._client, self._announcer = client, announcer
        self._announcement: announcements.Announcement | None = None
        self._receipt: Wait | None = None
        self._validity = Wait(0)

    @property
    def is_late(self) -> bool:
        return self._receipt is not None and self._receipt.is_over

    async def confirm(self, stored: Object, reason: str, seconds: float) -> bool:
        """
        Return whether the federation has just confirmed an interruption of these seconds. Call it until it has.

        `stored` is the current ConfigMap, or empty without a turn. It is updated in place. Raises ApiError.
        """
        announcement = self._announcement
        if announcement is None or announcement.reason != reason or (not self._receipt and self._validity.is_over):
            seconds = max(announcements.SECONDS, int(seconds) + VALID_SECONDS)
            announcement = self._announcement = announcements.new_announcement(reason, seconds)
            self._receipt = Wait(RECEIPT_SECONDS)
        if self._receipt and await self._is_received(stored, announcement):
            self._receipt, self._validity = None, Wait(VALID_SECONDS)
        return self._receipt is None

    async def _is_received(self, stored: Object, announcement: announcements.Announcement) -> bool:
        request, answer = request_in(stored), answer_in(stored)
        if request is None or answer is None or answer.received is None:
            is_heard = await announcements.publish(self._client, self._announcer, announcement)
            return not (is_heard and await announcements.lacks_receipt(self._client, announcement.id))
        if request.announcement != announcement:
            await store_request(self._client, stored, replace(request, announcement=announcement))
        return answer.received == announcement.id

    async def end(self) -> None:
        """End the interruption. Raises ApiError."""
        self._announcement = self._receipt = None
        await announcements.end(self._client, self._announcer)


async def store_request(client: ApiClient, stored: Object, request: Request | None) -> None:
    """Replace the request, and update `stored`. Raises ApiError, and Conflict if the ConfigMap has changed."""
    metadata = {"resourceVersion": stored["metadata"]["resourceVersion"]}
    change = {"metadata": metadata, "data": {REQUEST: encode(request) if request else None}}
    stored.update({"data": {}} | await client.patch(CONFIG_MAPS, NAME, change, namespace=NAMESPACE))
