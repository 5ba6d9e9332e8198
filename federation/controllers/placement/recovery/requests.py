"""Receives and acknowledges the requests of `federate recover`."""

import contextlib
import datetime as dt
import logging
from collections.abc import Callable
from functools import partial

import msgspec

from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key, Object
from cluster.machinery.status_errors import Invalid
from federation.api.refs import Ref, placement_key, placement_resource, ref_of_template
from federation.applications.state.queue import DecisionQueue
from federation.caches.placement_store import PlacementStore
from federation.controllers.placement.recovery.request import RECOVER, Request, parse_request, request_text
from federation.controllers.placement.recovery.starting_point import corrected_state, starting_point
from federation.placement.record import Record

log = logging.getLogger(__name__)

TEMPLATE_RETRY = 0.1
"""Seconds between checks for the template that a request was made for."""


def _parsed(ref: Ref, text: str) -> Request | None:
    try:
        return parse_request(text)
    except msgspec.DecodeError as error:
        log.warning("the annotation %s of the Placement of %s is invalid: %s", RECOVER, ref, error)
        return None


class RecoveryRequests:
    def __init__(
        self,
        client: ApiClient,
        store: PlacementStore,
        enqueue: Callable[[Ref], None],
        decisions: DecisionQueue,
        now: Callable[[], dt.datetime],
    ) -> None:
        self._client, self._store, self._enqueue, self._now = client, store, enqueue, now
        self._decisions = decisions
        self._corrected: dict[Ref, str] = {}
        """The requests that the state of a BackupSchedule's data already starts from."""
        self._applied: dict[Ref, str] = {}
        """The requests that the spec already starts from, until their annotations are gone."""
        for informer in (store.placements, store.cluster_placements):
            informer.add_handler(self._observed, lambda _, new: self._observed(new), self._forget)

    def _observed(self, placement: Object) -> None:
        if request_text(placement):
            self._enqueue(ref_of_template(placement))
        elif self._applied or self._corrected:
            self._forget(placement)

    def _forget(self, placement: Object) -> None:
        self._applied.pop(ref := ref_of_template(placement), None)
        self._corrected.pop(ref, None)

    async def correct_data(self, ref: Ref, stored: Object | None, record: Record) -> bool:
        """Have a BackupSchedule's state corrected before its Placement is, and return whether that was necessary."""
        text = request_text(stored)
        if not text or record.data is None or self._corrected.get(ref) == text:
            return False
        if (request := _parsed(ref, text)) is not None and record.uid == request.template_uid:
            await self._decisions.decide(
                Key(ref.namespace, ref.name), partial(corrected_state, request=request, now=self._now())
            )
        self._corrected[ref] = text
        return True

    def before(self, ref: Ref, stored: Object | None, record: Record, template: Object) -> Record | None:
        """Return the record to decide from, or None if the requested version of the template is not cached yet."""
        text = request_text(stored)
        if not text or self._applied.get(ref) == text:
            return record
        if (request := _parsed(ref, text)) is None:
            return record
        if int(template["metadata"]["resourceVersion"]) < request.template_version:
            return None
        # A template that was replaced in the meantime inherits nothing.
        return starting_point(record, request, self._now()) if record.uid == request.template_uid else record

    async def acknowledge(self, ref: Ref, stored: Object | None) -> None:
        """
        Remove the request of `stored`, after the decision from it has been written. Raises ApiError.

        That waits until the informer, which the member syncs share, has the decision. Its event enqueues the object.
        """
        text = request_text(stored)
        if not text:
            return
        self._applied[ref], key = text, placement_key(ref)
        cached = (self._store.placements if key.namespace else self._store.cluster_placements).get(key)
        if cached is self._store.get(ref) and request_text(cached) == text:
            path = "/metadata/annotations/" + RECOVER.replace("/", "~1")
            patch = [{"op": "test", "path": path, "value": text}, {"op": "remove", "path": path}]
            with contextlib.suppress(Invalid):  # the test fails if the request has just been removed
                await self._client.patch(
                    placement_resource(ref), key.name, patch, namespace=key.namespace, patch_type="json"
                )
