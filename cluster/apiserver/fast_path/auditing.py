"""Starts the audit records of fast path requests. It is imported only if audit logging is configured."""

import asyncio

from cluster.apiserver.audit.policy import Level, Stage
from cluster.apiserver.audit.recorder import Recorder
from cluster.apiserver.audit.trail import Origin, Trail
from cluster.apiserver.fast_path.authorization_cache import Access, CachedRoute
from cluster.apiserver.fast_path.heads import ParsedHeaders
from cluster.apiserver.requests import Decision


class Auditing:
    def __init__(self, recorder: Recorder) -> None:
        self.recorder = recorder
        self._by_name = recorder.policy.depends_on_names

    def begin(
        self, cached: CachedRoute, access: Access, name: str, target: bytes, head: ParsedHeaders, address: str
    ) -> Trail | None:
        """Return the request's record, or None if the policy does not log it. No event is emitted yet."""
        decided = access.audit or self.recorder.policy.decide(cached.attributes(access.user, name))
        if not self._by_name:
            access.audit = decided
        if decided.level == Level.NONE:
            return None
        origin = Origin(cached.route.method, target.decode().removesuffix("?"), head.headers, [address])
        return Trail(origin, decided, cached.attributes(access.user, name))

    def needs_handler(self, read: Trail) -> bool:
        """Return whether the record of a read needs the response body, or the read may have to be rejected."""
        return read.decided.level >= Level.REQUEST_RESPONSE or self.recorder.can_reject(read.decided)

    def end_read(self, trail: Trail, decision: Decision, status: int | None) -> list[asyncio.Future[bool]]:
        """
        Emit all events of a read, which until now could still fall back to the handler. Return the futures to await.

        Args:
            status: None if the client disconnected.
        """
        waiting = self.recorder.emit(trail, Stage.REQUEST_RECEIVED)
        trail.decide(decision)
        if status is not None:
            trail.responded(status)
        return [*waiting, *self.recorder.end(trail, b"")]
