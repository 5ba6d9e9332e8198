"""
Converts custom resources between versions with the CRD's conversion webhook.

Results are cached briefly, so that many clients that watch or poll the same objects cost one webhook call.
"""

import asyncio
import itertools
import uuid
from collections.abc import Sequence

from cluster.apiserver.webhooks import conversion_review
from cluster.apiserver.webhooks.client import Address, CallError, WebhookClient
from cluster.clock import monotonic
from cluster.machinery.memo import KIB, MIB, Memo
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError
from cluster.store.encoding import Entry, encode_stored

_TIMEOUT_SECONDS = 30.0
_BATCH_OBJECTS = 100
_BATCH_BYTES = 2 << 20
"""The stored bytes per webhook call. A response of about this size stays below the webhook client's limit."""
_CACHE_SECONDS = 60.0
"""After this time even unchanged objects are converted again, so that a fixed or upgraded webhook takes effect."""

_converter_ids = itertools.count()
_converted: Memo[tuple[int, str, int, str], tuple[float, Entry]] = Memo("converted_objects", 32 * MIB)
"""(converter, uid, revision, version) -> (conversion time, result)."""


class Converter:
    """The webhook converter for one generation of a CRD."""

    def __init__(self, client: WebhookClient, conversion: Object) -> None:
        """`conversion` is the CRD's spec.conversion, with strategy Webhook."""
        webhook = conversion.get("webhook") or {}
        self._client = client
        self._address = Address.of(webhook.get("clientConfig") or {})
        wanted = webhook.get("conversionReviewVersions") or ()
        self._version = next((v for v in wanted if v in conversion_review.SUPPORTED), "")
        self._id = next(_converter_ids)
        self._sweep: asyncio.TimerHandle | None = None
        self._lock = asyncio.Lock()
        self._failures = 0
        self._last_error = ""
        """The message of the last failure in `entries_serialized`."""

    async def objects(self, objects: Sequence[Object], api_version: str) -> list[Object]:
        """Convert the objects to `api_version` in one webhook call. Raises ApiError with code 500."""
        if not objects:
            return []
        description = f"conversion webhook for {objects[0]['apiVersion']}, Kind={objects[0]['kind']}"
        if not self._version:
            raise _conversion_error(f"{description} failed: none of its conversionReviewVersions is supported")
        uid = str(uuid.uuid4())
        review = conversion_review.request(self._version, uid, objects, api_version)
        try:
            response = await self._client.post(self._address, review, _TIMEOUT_SECONDS)
            return conversion_review.converted(response, self._version, uid, objects, api_version)
        except CallError as error:
            raise _conversion_error(f"{description} failed: {error}") from None
        except conversion_review.BadResponseError as error:
            raise _conversion_error(f"{description} {error}") from None

    async def entries(self, entries: Sequence[Entry], api_version: str) -> list[Entry]:
        """Return the entries in order, converted to `api_version` where needed. Raises ApiError with code 500."""
        results = {entry: self._get_cached(entry, api_version) for entry in entries}
        for batch in _batches([entry for entry, result in results.items() if result is None]):
            objects = await self.objects([_plain(entry) for entry in batch], api_version)
            for entry, obj in zip(batch, objects, strict=True):
                results[entry] = self._add_to_cache(entry, Entry(encode_stored(obj), entry.revision))
        return [converted for entry in entries if (converted := results[entry]) is not None]

    async def entries_serialized(self, entries: Sequence[Entry], api_version: str) -> list[Entry]:
        """Like `entries`, but one caller at a time, so that all watches of an event share one webhook call."""
        failures = self._failures
        async with self._lock:
            if self._failures != failures:
                # the webhook failed during the wait; do not make each watch wait for its timeout
                raise _conversion_error(self._last_error)
            try:
                return await self.entries(entries, api_version)
            except ApiError as error:
                self._failures += 1
                self._last_error = error.message
                raise

    def _get_cached(self, entry: Entry, api_version: str) -> Entry | None:
        if entry.api_version == api_version:
            return entry
        since, cached = _converted.get((self._id, entry.uid, entry.revision, api_version), (0.0, None))
        return cached if monotonic() - since < _CACHE_SECONDS else None

    def _add_to_cache(self, entry: Entry, converted: Entry) -> Entry:
        if not entry.revision:
            return converted  # dry-run results have no revision, so they cannot be cached
        key = self._id, entry.uid, entry.revision, converted.api_version
        _converted.put(key, (monotonic(), converted), len(converted.item) + KIB)
        if self._sweep is None:
            self._sweep = asyncio.get_running_loop().call_later(_CACHE_SECONDS, self._evict_expired)
        return converted

    def _evict_expired(self) -> None:
        """Evict expired results, even if there are no more requests."""
        self._sweep = None
        past = monotonic() - _CACHE_SECONDS
        own = [(key, since) for key, (since, _) in _converted.entries() if key[0] == self._id]
        for key, since in own:
            if since <= past:
                _converted.pop(key)
        if any(since > past for _, since in own):
            self._sweep = asyncio.get_running_loop().call_later(_CACHE_SECONDS, self._evict_expired)


def _plain(entry: Entry) -> Object:
    """Return the object as stored, without the resourceVersion that reading adds."""
    obj = entry.decode()
    obj["metadata"].pop("resourceVersion", None)
    return obj


def _batches(entries: Sequence[Entry]) -> list[list[Entry]]:
    batches: list[list[Entry]] = []
    size = 0
    for entry in entries:
        if not batches or len(batches[-1]) >= _BATCH_OBJECTS or size + len(entry.item) > _BATCH_BYTES:
            batches.append([])
            size = 0
        batches[-1].append(entry)
        size += len(entry.item)
    return batches


def _conversion_error(text: str) -> ApiError:
    return ApiError(text, code=500, reason="")
