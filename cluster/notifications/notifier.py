"""Tells the receivers about incidents. It runs in the leader, and makes no request unless the Secret exists."""

import asyncio
import logging
from collections import Counter as Counts
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import msgspec

from cluster.api.resources import CONFIG_MAPS
from cluster.client.informer import Informer
from cluster.client.metrics import Counter, Gauge
from cluster.client.rest import ApiClient, get_or_none
from cluster.clock import monotonic, unix_time
from cluster.machinery.objects import Key, Object
from cluster.machinery.status_errors import ApiError, NotFound
from cluster.notifications import delivery
from cluster.notifications.incidents import Incident, advance, decode_incidents, encode_incidents, mark_delivered, owed
from cluster.notifications.receivers import NAME, Channel, Receiver, receivers_in
from cluster.problems import Findings, Severity
from cluster.process.supervision import restart_on_error
from cluster.waiting import backoff_delay

log = logging.getLogger(__name__)

PASS_SECONDS = 5.0
REPEAT_SECONDS = 60.0
"""Between heartbeats, and between the repetitions that keep alerts firing in an Alertmanager."""
MAX_RETRY_DELAY = 300.0
BURST = 10
"""Messages to one receiver in one pass."""
TEST = "hanse.io/test-notifications"
"""Annotation of the Secret. Each new value requests one test message to each receiver."""
TEST_RESULT = "test"
"""Key of the ConfigMap: a TestResult as JSON."""
_INCIDENTS = "incidents"

ATTEMPTS = Counter("hanse_notification_attempts_total", "Requests to a receiver.", ("receiver", "result"))
INCIDENTS = Gauge("hanse_notification_incidents", "Incidents that have not ended.", ("severity",))
LAST_PASS = Gauge(
    "hanse_notification_last_success_timestamp_seconds", "When all problems were last checked and all messages sent."
)


class TestResult(msgspec.Struct, frozen=True):
    request: str
    errors: dict[str, str]
    """By receiver; empty if it accepted the message."""


@dataclass(slots=True)
class _Schedule:
    failures: int = 0
    retry_at: float = 0.0
    repeat_at: float = 0.0


class _Record:
    """
    The ConfigMap with which the next leader continues.

    This leader relies on its own memory, so messages are still sent, and only once, while writes are rejected.
    """

    def __init__(self, client: ApiClient, key: Key, data: dict[str, str]) -> None:
        self._client, self._key, self._saved = client, key, data
        self._writing = asyncio.Lock()
        self.data = dict(data)
        try:
            self.incidents = decode_incidents(self.data.get(_INCIDENTS, "[]"))
        except msgspec.DecodeError as error:
            log.warning("ConfigMap %s is invalid, so current incidents are sent again: %s", NAME, error)
            self.incidents = []

    async def save(self) -> None:
        """Write the record if it has changed. The next pass repeats a write that fails."""
        async with self._writing:
            data = {**self.data, _INCIDENTS: encode_incidents(self.incidents)}
            if data == self._saved:
                return
            metadata = {"name": self._key.name, "namespace": self._key.namespace}
            record = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}
            try:
                async with asyncio.timeout(PASS_SECONDS):
                    try:
                        await self._client.update(CONFIG_MAPS, record)
                    except NotFound:
                        await self._client.create(CONFIG_MAPS, record)
                self._saved = data
            except (ApiError, TimeoutError) as error:
                log.warning("cannot record which notifications were sent: %s", str(error) or "the request timed out")


class Notifier:
    """
    Args:
        secrets: An informer that has the Secret. The caller runs it.
        namespace: Of the Secret and the ConfigMap.
        source: Names the cluster or federation in messages.
    """

    def __init__(
        self, client: ApiClient, secrets: Informer, namespace: str, source: str, find: Callable[[], Awaitable[Findings]]
    ) -> None:
        self._client, self._secrets, self._source, self._find = client, secrets, source, find
        self._key = Key(namespace, NAME)
        self._schedules: dict[Receiver, _Schedule] = {}
        self._record: _Record | None = None

    async def run(self) -> None:
        """Run until cancelled."""
        await restart_on_error("notifications", self._run, PASS_SECONDS)

    async def _run(self) -> None:
        while True:
            if (secret := self._secrets.get(self._key)) is not None:
                try:
                    await self._pass(secret)
                except (ApiError, TimeoutError) as error:
                    log.warning("cannot send notifications: %s", error)
            await asyncio.sleep(PASS_SECONDS)

    async def _pass(self, secret: Object) -> None:
        receivers = receivers_in(secret)
        self._schedules = {receiver: self._schedules.get(receiver) or _Schedule() for receiver in receivers}
        hearts = [receiver for receiver in receivers if receiver.channel is Channel.HEARTBEAT]
        listeners = [receiver for receiver in receivers if receiver not in hearts]
        record = self._record = self._record or await self._read()
        findings = await self._find()
        record.incidents = advance(record.incidents, findings, [receiver.name for receiver in listeners], unix_time())
        await record.save()  # first, so that a message that is repeated after a crash has the same ID
        firing = [incident for incident in record.incidents if not incident.has_ended]
        counts = Counts(incident.problem.severity for incident in firing)
        for severity in Severity:
            INCIDENTS.set(counts[severity], severity.value)
        results = await asyncio.gather(
            *(self._tell(receiver, record, firing) for receiver in listeners), return_exceptions=True
        )
        if failure := next((result for result in results if isinstance(result, BaseException)), None):
            raise failure
        await self._test(secret, receivers, record)
        if not findings.unchecked and all(results):
            LAST_PASS.set(unix_time())
            await asyncio.gather(*map(self._beat, hearts))

    async def _read(self) -> _Record:
        stored = await get_or_none(self._client, CONFIG_MAPS, self._key.name, self._key.namespace)
        return _Record(self._client, self._key, (stored or {}).get("data") or {})

    async def _tell(self, receiver: Receiver, record: _Record, firing: list[Incident]) -> bool:
        """Return whether the receiver is usable and has accepted all that was sent."""
        schedule, due = self._schedules[receiver], list(owed(record.incidents, receiver.name))
        is_repeated = receiver.channel is Channel.ALERTMANAGER and bool(firing) and monotonic() >= schedule.repeat_at
        if not (due or is_repeated or receiver.error):
            return True
        if monotonic() < schedule.retry_at:
            return False
        if receiver.error:
            return self._failed(receiver, receiver.error)
        for message in due[:BURST]:
            if not await self._attempt(receiver, delivery.send(receiver, message, self._source)):
                return False
            record.incidents = mark_delivered(record.incidents, message, receiver.name)
            await record.save()
        if is_repeated:
            if not await self._attempt(receiver, delivery.send_alerts(receiver, firing, self._source)):
                return False
            schedule.repeat_at = monotonic() + REPEAT_SECONDS
        return True

    async def _beat(self, receiver: Receiver) -> None:
        schedule, now = self._schedules[receiver], monotonic()
        if now >= schedule.repeat_at:
            schedule.repeat_at = now + REPEAT_SECONDS
            await self._attempt(receiver, delivery.ping(receiver))

    async def _attempt(self, receiver: Receiver, request: Awaitable[None]) -> bool:
        try:
            await request
        except delivery.DeliveryError as error:
            return self._failed(receiver, str(error))
        ATTEMPTS.inc(receiver.name, "success")
        self._schedules[receiver].failures = 0
        return True

    def _failed(self, receiver: Receiver, why: str) -> bool:
        log.warning("cannot notify receiver %s: %s", receiver.name, why)
        ATTEMPTS.inc(receiver.name, "failure")
        schedule = self._schedules[receiver]
        schedule.retry_at = monotonic() + backoff_delay(schedule.failures + 1, PASS_SECONDS, MAX_RETRY_DELAY)
        schedule.failures += 1
        return False

    async def _test(self, secret: Object, receivers: list[Receiver], record: _Record) -> None:
        request = (secret["metadata"].get("annotations") or {}).get(TEST)
        if not request or result_of_test(record.data, request) is not None:
            return

        async def error_of(receiver: Receiver) -> tuple[str, str]:
            try:
                await delivery.send_test(receiver, self._source, unix_time())
            except delivery.DeliveryError as error:
                return receiver.name, str(error)
            return receiver.name, ""

        errors = dict(await asyncio.gather(*map(error_of, receivers)))
        record.data[TEST_RESULT] = msgspec.json.encode(TestResult(request, errors)).decode()
        await record.save()


def result_of_test(data: dict[str, str], request: str) -> dict[str, str] | None:
    """Return the error of each receiver, or None if the ConfigMap's data has no result of this request."""
    try:
        result = msgspec.json.decode(data.get(TEST_RESULT, ""), type=TestResult)
    except msgspec.DecodeError:
        return None
    return result.errors if result.request == request else None
