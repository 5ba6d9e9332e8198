"""
Record Events about objects, with deduplication, aggregation and rate limiting.

`record` never blocks and never raises. Events are sent in the background; excess Events are dropped and counted in a
metric. A repeated Event increments its count. Many Events that differ only in their message are combined into one.
Limits and rules follow client-go, tools/record/events_cache.go.
"""

import asyncio
import logging
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from cluster.api import resources
from cluster.client.controller import is_being_emptied
from cluster.client.metrics import Counter
from cluster.client.rest import ApiClient
from cluster.clock import monotonic, utc_now
from cluster.machinery.causes import ANNOTATION, Cause
from cluster.machinery.memo import KIB, MIB, Memo, size_of
from cluster.machinery.objects import Object, annotations_of
from cluster.machinery.status_errors import ApiError, NotFound
from cluster.machinery.timestamps import format_time
from cluster.shares.limits import QUEUED_EVENTS
from cluster.shares.turns import FairQueue
from cluster.wording import without_controls

log = logging.getLogger(__name__)

AGGREGATE_AFTER = 10
"""Events are combined from this many distinct messages per object, reason and interval."""
AGGREGATE_INTERVAL = 600.0  # seconds
BURST = 25
"""Number of Events of one type that a source may send about one object in a burst."""
REFILL = 1 / 300
"""Refill rate of the burst allowance, in Events per second."""
QUEUE_LENGTH = 4000
EVENT_TTL = 3600.0
"""Seconds after which the API server deletes an Event by default, so that its count starts again."""
MAX_MESSAGE_LENGTH = 16 * KIB
"""In characters. It leaves room for the 10 KiB of output that the Event of a probe may have."""

DROPPED = Counter("hanse_events_dropped_total", "Events not sent, by cause.", ("cause",))


@dataclass(slots=True)
class _TokenBucket:
    tokens: float = BURST
    at: float = 0.0

    def take(self, now: float) -> bool:
        self.tokens = min(BURST, self.tokens + (now - self.at) * REFILL)
        self.at = now
        if self.tokens < 1:
            return False
        self.tokens -= 1
        return True


@dataclass(slots=True)
class _Similar:
    messages: set[str] = field(default_factory=set)
    last: float = 0.0


@dataclass(slots=True)
class _Sent:
    name: str = ""
    count: int = 0
    first: str = ""


def reference_to(obj: Object, kind: str = "", api_version: str = "") -> Object:
    """Return the ObjectReference of an object, for `involvedObject`."""
    metadata = obj.get("metadata") or {}
    fields = {
        "kind": obj.get("kind") or kind,
        "namespace": metadata.get("namespace"),
        "name": metadata.get("name"),
        "uid": metadata.get("uid"),
        "apiVersion": obj.get("apiVersion") or api_version,
        "resourceVersion": metadata.get("resourceVersion"),
    }
    return {key: value for key, value in fields.items() if value}


class Correlator:
    """Decides, without I/O, whether an Event is created, increments an existing count, or is dropped."""

    def __init__(self, clock: Callable[[], float] = monotonic) -> None:
        self._clock = clock
        self._buckets: Memo[tuple[str, ...], _TokenBucket] = Memo("event_buckets", 4 * MIB, period=BURST / REFILL)
        self._similar: Memo[tuple[str, ...], _Similar] = Memo("similar_events", 4 * MIB, period=AGGREGATE_INTERVAL)
        self._sent: Memo[tuple[str, ...], _Sent] = Memo("sent_events", 4 * MIB, period=EVENT_TTL)

    def correlate(self, event: Object) -> tuple[Object, _Sent] | None:
        """Return the Event to send and its send record, or None if the object is rate-limited."""
        now = self._clock()
        involved = event["involvedObject"]
        object_key = tuple(str(involved.get(k) or "") for k in ("kind", "namespace", "name", "uid", "fieldPath"))
        source = (event["source"]["component"], event["source"].get("host", ""))
        cause = annotations_of(event).get(ANNOTATION, "")
        similar_key = (*source, *object_key, event["type"], event["reason"], cause)
        similar = self._similar.get(similar_key) or _Similar()
        if now - similar.last > AGGREGATE_INTERVAL:
            similar.messages.clear()
        similar.last = now
        if len(similar.messages) < AGGREGATE_AFTER - 1:
            similar.messages.add(event["message"])
            key = (*similar_key, event["message"])
        elif event["message"] in similar.messages:
            key = (*similar_key, event["message"])
        else:
            event = {**event, "message": f"(combined from similar events): {event['message']}"}
            key = (*similar_key, "combined")
        size = size_of(key)  # the other keys are a part of it
        self._similar.put(similar_key, similar, size + size_of(*similar.messages) + KIB)
        # Each kind of cause has its own allowance, so that a failing readiness probe does not hide the liveness probe.
        bucket_key = (*source, *object_key, event["type"], cause.partition(" ")[0])
        bucket = self._buckets.use(bucket_key) or self._buckets.put(bucket_key, _TokenBucket(at=now), size + 100)
        if not bucket.take(now):
            return None
        sent = self._sent.use(key) or self._sent.put(key, _Sent(), size + 500)
        sent.count += 1
        if sent.count == 1:
            sent.name, sent.first = event["metadata"]["name"], event["firstTimestamp"]
        return event, sent


class EventRecorder:
    """
    Records the Events of one component.

    Start `run()` in a task. `host` is the node name for node services and empty otherwise.
    """

    def __init__(self, client: ApiClient, component: str, *, host: str = "") -> None:
        self._client = client
        self._component, self._host = component, host
        self._queue = FairQueue[Object](lambda event: event["metadata"]["namespace"], QUEUED_EVENTS, QUEUE_LENGTH)
        self._correlator = Correlator()
        self._last_suffix = 0

    def record(
        self,
        obj: Object,
        event_type: str,
        reason: str,
        message: str,
        *,
        action: str = "",
        field_path: str = "",
        cause: Cause | None = None,
    ) -> None:
        """Queue an Event. `event_type` is Normal or Warning; `obj` needs kind and apiVersion, as from an informer."""
        involved = reference_to(obj)
        if field_path:
            involved["fieldPath"] = field_path
        now = format_time(utc_now())
        self._last_suffix = max(self._last_suffix + 1, time.time_ns())
        event: Object = {
            "apiVersion": "v1",
            "kind": "Event",
            "metadata": {
                "name": f"{involved.get('name', '')}.{self._last_suffix:x}",
                "namespace": involved.get("namespace") or "default",
                **({"annotations": {ANNOTATION: cause.encode()}} if cause else {}),
            },
            "involvedObject": involved,
            "reason": reason,
            "message": without_controls(message[:MAX_MESSAGE_LENGTH]),
            "source": {"component": self._component, **({"host": self._host} if self._host else {})},
            "reportingComponent": self._component,
            "reportingInstance": self._host,
            "firstTimestamp": now,
            "lastTimestamp": now,
            "count": 1,
            "type": event_type,
            **({"action": action} if action else {}),
        }
        try:
            self._queue.put_nowait(event)
        except asyncio.QueueFull:
            DROPPED.inc("queue full")

    async def run(self) -> None:
        """Send queued Events until cancelled."""
        while True:
            event = await self._queue.get()
            correlated = self._correlator.correlate(event)
            if correlated is None:
                DROPPED.inc("allowance used up")
                continue
            try:
                await self._send(*correlated)
            except ApiError as error:
                DROPPED.inc("not accepted")
                # Every Pod of a deleted namespace causes Events that cannot be stored.
                level = logging.DEBUG if is_being_emptied(error) else logging.WARNING
                log.log(
                    level, "event %s about %s was not accepted: %s", event["reason"], event["involvedObject"], error
                )

    async def _send(self, event: Object, sent: _Sent) -> None:
        if sent.count > 1:
            patch: Any = {
                "count": sent.count,
                "lastTimestamp": event["lastTimestamp"],
                "message": event["message"],
            }
            try:
                await self._client.patch(
                    resources.EVENTS, sent.name, patch, namespace=event["metadata"]["namespace"], patch_type="merge"
                )
                return
            except NotFound:  # the Event has expired (TTL of one hour)
                sent.name = event["metadata"]["name"]
        await self._client.create(
            resources.EVENTS, {**event, "count": sent.count, "firstTimestamp": sent.first or event["firstTimestamp"]}
        )
