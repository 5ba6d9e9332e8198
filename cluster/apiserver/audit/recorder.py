"""
Records audit events for each request, wrapping the request handler.

The recorder exists only if a policy and a backend are configured. The request handler calls `begin` immediately after
authentication.
Source: k8s.io/apiserver, pkg/endpoints/filters/audit.go and authn_audit.go.
"""

import asyncio
import base64
import contextlib
import functools
import logging
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from aiohttp import web

from cluster.apiserver.audit import policy, webhook
from cluster.apiserver.audit.log_file import LogFile
from cluster.apiserver.audit.options import AuditOptions
from cluster.apiserver.audit.policy import AuditConfig, Level, Stage
from cluster.apiserver.audit.queue import AuditQueue
from cluster.apiserver.audit.trail import HEADER, KEY, Origin, Trail, trail_of
from cluster.apiserver.limits.share import Share
from cluster.apiserver.requests import Attributes, Decision, Impersonation, UserInfo
from cluster.apiserver.webhooks.kubeconfig import KubeconfigWebhook, load_config
from cluster.machinery.decode import BODY_LIMIT
from cluster.machinery.status_errors import InternalError

log = logging.getLogger(__name__)

_ATTRIBUTES = web.RequestKey("asked", Attributes)
DRAIN_SECONDS = 3.0
"""Seconds allowed for delivering the remaining events at shutdown."""
Handle = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]
DelayDrain = Callable[[], Callable[[], None]]
"""Makes a shutdown wait until its result is called."""


class AuditedRequest(web.BaseRequest):
    """A request that notifies its audit record when the response headers are sent, long before a watch ends."""

    async def _prepare_hook(self, response: web.StreamResponse) -> None:
        trail = trail_of(self)
        if trail is None:
            return
        response.headers[HEADER] = trail.id
        await trail.response_started(response.status)


def audited_request(message: Any, payload: Any, protocol: Any, writer: Any, task: Any) -> web.BaseRequest:
    loop = asyncio.get_running_loop()
    return AuditedRequest(message, payload, protocol, writer, task, loop, client_max_size=BODY_LIMIT + 1)


class Recorder:
    """Emits audit events. `run` needs a task; call `close` after the server has stopped."""

    @staticmethod
    def save_attributes(request: web.BaseRequest, attributes: Attributes) -> None:
        """Save the request's attributes before authentication, so that a failed authentication can be audited."""
        request[_ATTRIBUTES] = attributes

    def __init__(
        self, rules: policy.Policy, queues: list[AuditQueue], hook: webhook.AuditWebhook | None, delay_drain: DelayDrain
    ) -> None:
        self._delay_drain = delay_drain
        self.policy = rules
        self._queues = queues
        self._hook = hook

    request_factory = staticmethod(audited_request)

    def counters(self) -> dict[str, float]:
        """Return the counters for /metrics."""
        return {
            "apiserver_audit_event_total": sum(queue.delivered + queue.lost for queue in self._queues),
            "apiserver_audit_error_total": sum(queue.lost for queue in self._queues),
        }

    async def begin(self, request: web.BaseRequest, attributes: Attributes, *, long_running: bool) -> None:
        """
        Start the audit record of an authenticated request, if the policy requires one.

        Raises InternalError if a blocking-strict backend cannot store the event.
        """
        decided = self.policy.decide(attributes)
        if decided.level == Level.NONE:
            return
        trail = Trail(Origin.of(request), decided, attributes)
        if long_running:
            trail.on_start = functools.partial(self._emit_response_started, trail)
        request[KEY] = trail
        await self.received(trail)

    async def received(self, trail: Trail) -> None:
        """Emit RequestReceived. Raises InternalError if a blocking-strict backend cannot store the event."""
        for queue, done in self._put(trail, Stage.REQUEST_RECEIVED):
            if not await done and queue.strict:
                raise InternalError("Internal error occurred: failed to store audit event")

    def can_reject(self, decided: AuditConfig) -> bool:
        """Return whether `received` can reject a request that has these settings."""
        return Stage.REQUEST_RECEIVED not in decided.omitted and any(queue.strict for queue in self._queues)

    async def authorized_write(self, request: web.BaseRequest, user: UserInfo) -> None:
        if (trail := trail_of(request)) is not None:
            await trail.read_large_request(await request.read(), user)

    def impersonated(self, request: web.BaseRequest, impersonation: Impersonation) -> None:
        if (trail := trail_of(request)) is not None:
            trail.impersonates(impersonation.user, impersonation.constraint)

    def decided(self, request: web.BaseRequest, decision: Decision) -> None:
        if (trail := trail_of(request)) is not None:
            trail.decide(decision)

    def failed(self, request: web.BaseRequest, error: Exception) -> None:
        if (trail := trail_of(request)) is not None:
            trail.panic(error)

    def annotations(self, request: web.BaseRequest) -> dict[str, str]:
        trail = trail_of(request)
        return trail.annotations if trail is not None else {}

    async def handle(self, inner: Handle, request: web.BaseRequest) -> web.StreamResponse:
        """Call `inner` and emit the request's audit events, whatever the outcome."""
        try:
            response = await inner(request)
        except BaseException:
            # The client disconnected or the server is stopping. There is no response, but the request is still audited.
            if (trail := trail_of(request)) is not None:
                self.end(trail, request._read_bytes or b"")
            raise
        trail = trail_of(request)
        if trail is None and response.status == 401:
            trail = self._unauthenticated(request)
            if trail is not None:
                response.headers[HEADER] = trail.id
                for done in self.emit(trail, Stage.RESPONSE_STARTED):
                    await done
            return response
        if trail is not None:
            for done in self.end(trail, request._read_bytes or b"", response):
                await done
        return response

    async def _emit_response_started(self, trail: Trail) -> None:
        for done in self.emit(trail, Stage.RESPONSE_STARTED):
            await done

    def emit(self, trail: Trail, stage: Stage) -> list[asyncio.Future[bool]]:
        """Enqueue the event for a stage. Return the futures to await for blocking backends."""
        return [done for _, done in self._put(trail, stage)]

    async def run(self) -> None:
        """Deliver events until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            for queue in self._queues:
                tasks.create_task(queue.run(), name="audit")

    async def close(self) -> None:
        """Deliver the remaining events and close the webhook."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(DRAIN_SECONDS):
                await asyncio.gather(*(queue.drain() for queue in self._queues))
        if self._hook is not None:
            await self._hook.close()

    def end(self, trail: Trail, body: bytes, response: web.StreamResponse | None = None) -> list[asyncio.Future[bool]]:
        """Emit a request's last events. Return the futures to await before the response is sent."""
        if response is not None and not trail.panicked:
            trail.read_response(response)
        if not trail.request_is_read:
            trail.read_request(body)
        if trail.panicked:
            return self.emit(trail, Stage.PANIC)
        waiting = []
        if trail.on_start is not None and not trail.started:
            waiting = self.emit(trail, Stage.RESPONSE_STARTED)
        return [*waiting, *self.emit(trail, Stage.RESPONSE_COMPLETE)]

    def _put(self, trail: Trail, stage: Stage) -> list[tuple[AuditQueue, asyncio.Future[bool]]]:
        if stage in trail.decided.omitted:
            return []
        event = trail.event(stage)
        waiting = []
        for queue in self._queues:
            done = queue.put(event)
            if done is not None:
                self._hold_shutdown(done)
                waiting.append((queue, done))
        return waiting

    def _hold_shutdown(self, done: asyncio.Future[bool]) -> None:
        """A request has no slot while it waits for a blocking backend, but it must get its response."""
        release = self._delay_drain()
        done.add_done_callback(lambda _: done.get_loop().call_soon(release))  # after the request has continued

    def _unauthenticated(self, request: web.BaseRequest) -> Trail | None:
        attributes = request.get(_ATTRIBUTES)
        decided = self.policy.decide(attributes, known=False) if attributes is not None else None
        if attributes is None or decided is None or decided.level == Level.NONE:
            return None
        trail = Trail(Origin.of(request), decided, attributes, known=False)
        request[KEY] = trail
        trail.fail(_attempted(request), 401)
        return trail


def _attempted(request: web.BaseRequest) -> str:
    """Return the authentication failure message, which names the kinds of credentials provided."""
    methods = []
    authorization = request.headers.get("Authorization", "")
    scheme, _, rest = authorization.partition(" ")
    if scheme.lower() == "basic":
        with contextlib.suppress(ValueError):
            base64.b64decode(rest, validate=True)
            methods.append("basic")
    elif scheme.lower() == "bearer":
        methods.append("bearer")
    if "access_token" in request.rel_url.query:
        methods.append("access_token")
    tls = request.transport.get_extra_info("ssl_object") if request.transport is not None else None
    if tls is not None and tls.getpeercert(True):
        methods.append("x509")
    return (
        f"Authentication failed, attempted: {', '.join(methods)}"
        if methods
        else ("Authentication failed, no credentials provided")
    )


def build(options: AuditOptions, delay_drain: DelayDrain, share: Share) -> Recorder | None:
    """Return a recorder, or None without a policy or backend. Raises OSError or ValueError for unusable files."""
    if not options.policy_file:
        if options.log.path or options.webhook_config_file:
            log.warning("no --audit-policy-file is given: no audit events will be recorded")
        return None
    rules = policy.load(Path(options.policy_file).read_bytes(), options.policy_file)
    queues, hook = [], None
    if options.log.path:
        file = LogFile(options.log, share)
        file.check()
        queues.append(AuditQueue("log", options.log_queue, file.deliver, share))
    if options.webhook_config_file:
        client = KubeconfigWebhook(load_config(options.webhook_config_file))
        hook = webhook.AuditWebhook(client, initial_backoff=options.webhook_initial_backoff)
        queues.append(AuditQueue("webhook", options.webhook_queue, hook.deliver, share))
    return Recorder(rules, queues, hook, delay_drain) if queues else None
