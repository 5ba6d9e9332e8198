"""
EventRateLimit: limits Events per second for the server, a namespace, a user, or a source and object.

Requests over a limit are rejected with 429. The limits and the number of cached keys are configurable.

Source: kubernetes, plugin/pkg/admission/eventratelimit.
"""

import hashlib
from collections.abc import Callable
from dataclasses import dataclass

from cluster.apiserver.admission.plugin import Plugin, PluginContext
from cluster.apiserver.requests import CREATE, UPDATE, AdmissionRequest
from cluster.clock import monotonic
from cluster.machinery.config_files import ConfigReader, Fields
from cluster.machinery.field_errors import invalid, not_supported
from cluster.machinery.memo import ENTRY_OVERHEAD, KIB, MIB, Memo
from cluster.machinery.status_errors import TooManyRequests

API_VERSIONS = ("eventratelimit.admission.k8s.io/v1alpha1",)
DEFAULT_KEYS = 4096
SERVER = "Server"
_BUCKET_BYTES = 200


def _source_and_object_key(request: AdmissionRequest) -> str:
    event = request.obj or {}
    source = event.get("source") or event.get("deprecatedSource") or {}
    involved = event.get("involvedObject") or event.get("regarding") or {}
    parts = [source.get("component"), source.get("host")]
    parts += [involved.get(name) for name in ("kind", "namespace", "name", "uid", "apiVersion")]
    return "".join(part for part in parts if isinstance(part, str))


_KEYS: dict[str, Callable[[AdmissionRequest], str]] = {
    SERVER: lambda request: "",
    "Namespace": lambda request: request.namespace,
    "User": lambda request: request.user.name,
    "SourceAndObject": _source_and_object_key,
}


@dataclass(slots=True)
class _Bucket:
    tokens: float
    refilled_at: float


class Limit:
    """The token buckets of one limit type: one per key, with least-recently-used eviction."""

    def __init__(self, kind: str, qps: int, burst: int, keys: int, clock: Callable[[], float]) -> None:
        self._kind, self._qps, self._burst = kind, qps, burst
        self._key = _KEYS[kind]
        self._clock = clock
        self._buckets: Memo[bytes, _Bucket] = Memo("event_rate_buckets", 2 * MIB, entry_limit=KIB, expires=False)
        self._buckets.capacity = keys * (_BUCKET_BYTES + ENTRY_OVERHEAD)

    def check(self, request: AdmissionRequest) -> TooManyRequests | None:
        key, now = self._key(request), self._clock()
        digest = hashlib.sha256(key.encode(errors="surrogatepass")).digest()  # a key can have any length
        bucket = self._buckets.use(digest) or self._buckets.put(digest, _Bucket(self._burst, now), _BUCKET_BYTES)
        bucket.tokens = min(self._burst, bucket.tokens + (now - bucket.refilled_at) * self._qps)
        bucket.refilled_at = now
        if bucket.tokens >= 1:
            bucket.tokens -= 1
            return None
        return TooManyRequests(f"limit reached on type {self._kind} for key {key}")


class EventRateLimit(Plugin):
    name = "EventRateLimit"
    operations = frozenset({CREATE, UPDATE})
    resources = frozenset({"events", "events.events.k8s.io"})

    def __init__(self, plugin_context: PluginContext, clock: Callable[[], float] = monotonic) -> None:
        """Raises ValueError if the configuration is missing or invalid."""
        super().__init__(plugin_context)
        configuration = plugin_context.configurations.get(self.name)
        if configuration is None:
            raise ValueError("EventRateLimit requires limits; configure them in --admission-control-config-file")
        reader = configuration.open("Configuration", API_VERSIONS)
        reader.known(configuration.fields, "", ("kind", "apiVersion", "limits"))
        listed = reader.objects(configuration.fields.get("limits"), "limits")
        if not listed:
            reader.errors.append(invalid("limits", [], "must not be empty"))
        limits = [limit for at, entry in listed if (limit := _limit(reader, entry, at, clock)) is not None]
        reader.finish("event rate limit Configuration")
        self._limits = limits

    async def validate(self, request: AdmissionRequest) -> None:
        # Every limit counts the Event, even if another rejects it. As upstream, the last error is returned.
        errors = [error for limit in self._limits if (error := limit.check(request)) is not None]
        if errors:
            raise errors[-1]


def _limit(reader: ConfigReader, fields: Fields, path: str, clock: Callable[[], float]) -> Limit | None:
    reader.known(fields, path, ("type", "qps", "burst", "cacheSize"))
    kind = reader.text(fields.get("type"), f"{path}.type")
    if kind not in _KEYS:
        reader.errors.append(not_supported(f"{path}.type", kind, list(_KEYS)))
    numbers = {name: reader.number(fields.get(name), f"{path}.{name}", 0) for name in ("qps", "burst", "cacheSize")}
    for name in ("burst", "qps"):
        if numbers[name] <= 0:
            reader.errors.append(invalid(f"{path}.{name}", numbers[name], "must be positive"))
    if kind != SERVER and numbers["cacheSize"] < 0:
        reader.errors.append(invalid(f"{path}.cacheSize", numbers["cacheSize"], "must not be negative"))
    if kind not in _KEYS:
        return None
    return Limit(kind, numbers["qps"], numbers["burst"], numbers["cacheSize"] or DEFAULT_KEYS, clock)
