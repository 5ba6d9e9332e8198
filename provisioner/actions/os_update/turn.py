"""The turn that `provision os-update` takes in the cluster's federation, with the handshake of the window."""

import contextlib
import secrets
from collections.abc import Callable

from cluster.api.resources import CONFIG_MAPS, NAMESPACES
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.leases import federation_trust
from cluster.machinery.objects import Object, annotations_of
from cluster.machinery.status_errors import Conflict, NotFound
from cluster.maintenance.handshake import NOTICE_SECONDS, Handshake, store_request
from cluster.maintenance.health import REBOOT_SECONDS
from cluster.maintenance.permission import ANSWER, NAME, NAMESPACE, Answer, Request, answer_in, refusal_in, request_in
from cluster.maintenance.records import progress_in, request_of, window_in
from cluster.waiting import Wait
from provisioner.errors import ProvisionError
from provisioner.phases.maintenance_window import config_map

TURN_SECONDS = 3600.0
"""How long the federation may keep the command waiting, while it gives a reason."""
SILENT_SECONDS = 120.0
_POLL_SECONDS = 1.0
_NO_TURN = "To reboot without a turn, add --no-turn. Applications then stay here, and are down during the reboots."


async def is_federation_member(client: ApiClient) -> bool:
    namespace = await get_or_none(client, NAMESPACES, federation_trust.NAMESPACE)
    return federation_trust.FEDERATION_ID in annotations_of(namespace or {})


class FederationTurn:
    """All methods raise ApiError. Without `take`, it only announces each interruption."""

    def __init__(self, client: ApiClient, downtime_seconds: int, report: Callable[[str], None]) -> None:
        self._client, self._downtime_seconds, self._report = client, downtime_seconds, report
        self._handshake = Handshake(client, "provision")
        self._is_wanted = False
        self._notice = Wait(NOTICE_SECONDS)

    async def take(self) -> None:
        """Wait until the federation allows a reboot. Raises ProvisionError."""
        if not self._is_wanted:
            self._is_wanted, self._notice = True, Wait(NOTICE_SECONDS)
        limit, silence, reported = Wait(TURN_SECONDS, _POLL_SECONDS), Wait(SILENT_SECONDS), ""
        while why := self._why_not(stored := await self._asked()):
            if answer_in(stored) not in (None, Answer()):
                silence = Wait(SILENT_SECONDS)
            if why != reported:
                self._report(f"waiting, because {(reported := why)}")
            if silence.is_over or not await limit.pause():
                raise ProvisionError("the cluster has no turn", why=why, next_step=f"Run again later. {_NO_TURN}")
        if ANSWER not in annotations_of(stored):
            self._report("warning: the federation has not answered, so the host reboots without a turn")

    def _why_not(self, stored: Object) -> str:
        is_unseen = ANSWER not in annotations_of(stored) and not self._notice.is_over
        return "the federation has not answered" if is_unseen else refusal_in(stored)

    async def confirm(self, host: str) -> None:
        """Return when the federation has just confirmed that the host may be interrupted. Raises ProvisionError."""
        while True:
            stored = await self._asked() if self._is_wanted else {"metadata": {}}
            with contextlib.suppress(Conflict):  # the federation has just answered
                reason = f"provision os-update reboots {host}"
                if await self._handshake.confirm(stored, reason, REBOOT_SECONDS) and not refusal_in(stored):
                    return
            if self._handshake.is_late and not self._is_wanted:
                self._report("warning: the federation has not confirmed the maintenance, and may fail over")
                return
            if self._handshake.is_late:
                why = refusal_in(stored) or "the federation has not confirmed it"
                raise ProvisionError("the host cannot reboot", why=why, next_step=f"Run again. {_NO_TURN}", host=host)
            await Wait(_POLL_SECONDS, _POLL_SECONDS).pause()

    async def _asked(self) -> Object:
        """Return the ConfigMap with the command's request. That continues one of a window, or of a killed command."""
        while True:
            with contextlib.suppress(Conflict):
                stored = await self._read() or await self._client.create(CONFIG_MAPS, config_map(None))
                if not ((present := request_in(stored)) and present.is_command):
                    request = Request(present.id if present else secrets.token_hex(6), self._downtime_seconds, True)
                    await store_request(self._client, stored, request)
                return stored

    async def is_open(self) -> bool:
        """Return whether this command, or an earlier one, has asked for a turn and has not ended it."""
        request = request_in(await self._read() or {})
        return request is not None and request.is_command

    async def end(self) -> None:
        """Withdraw the request, so that the applications return and other members get their turns."""
        await self._handshake.end()
        while (stored := await self._read()) and (request := request_in(stored)) and request.is_command:
            with contextlib.suppress(Conflict, NotFound):
                if window := window_in(stored):
                    await store_request(self._client, stored, request_of(progress_in(stored), window))
                else:
                    await self._client.delete(CONFIG_MAPS, NAME, namespace=NAMESPACE)

    async def _read(self) -> Object | None:
        return await get_or_none(self._client, CONFIG_MAPS, NAME, NAMESPACE)
