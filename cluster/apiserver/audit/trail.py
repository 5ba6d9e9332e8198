"""
The audit record of one request: an audit.k8s.io/v1 Event that is extended at each stage.

recorder.py creates it for requests that the policy selects. Handlers use `trail_of` to add the impersonated user, the
authorization decision and admission annotations.
Source: k8s.io/apiserver, pkg/audit/request.go and pkg/apis/audit/v1.
"""

import ipaddress
import uuid
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, NamedTuple

from aiohttp import web

from cluster.apiserver.audit.policy import NAMES_BY_LEVEL, AuditConfig, Level, Stage
from cluster.apiserver.limits import threads
from cluster.apiserver.requests import Attributes, Decision, UserInfo, user_info
from cluster.clock import utc_now
from cluster.machinery import decode, json_document
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError
from cluster.machinery.timestamps import format_micro_time
from cluster.store.errors import StoreError

HEADER = "Audit-Id"
_MAX_ID = 64
_MAX_USER_AGENT = 1024
_STATUS_FIELDS = ("metadata", "status", "message", "reason", "details", "code")
_CLOSED_EARLY: Object = {"metadata": {}, "status": "Success", "message": "Connection closed early", "code": 200}


class Origin(NamedTuple):
    """What an audit event records about the HTTP request."""

    method: str
    uri: str
    headers: Mapping[str, str]
    sources: list[str]
    """The source IP addresses, client first."""

    @staticmethod
    def of(request: web.BaseRequest) -> "Origin":
        return Origin(request.method, request.rel_url.raw_path_qs, request.headers, source_addresses(request))


class Trail:
    """The audit record of one request."""

    def __init__(self, origin: Origin, decided: AuditConfig, attributes: Attributes, *, known: bool = True) -> None:
        """`known` is false if authentication failed."""
        self.id = origin.headers.get(HEADER, "")[:_MAX_ID] or str(uuid.uuid4())
        self.decided = decided
        self.annotations: dict[str, str] = {}
        self.received = _now()
        self.on_start: Callable[[], Awaitable[None]] | None = None
        """Set for long-running requests: emits the ResponseStarted event."""
        self.started = False
        self.panicked = ""
        """The exception type of an internal error, or an empty string."""
        self._request = origin
        self._impersonation: Object = {}
        self._status: Object | None = None
        self._objects: dict[str, Any] = {}
        agent = origin.headers.get("User-Agent", "")
        self._head: Object = {
            "requestURI": origin.uri,
            "verb": attributes.verb,
            "user": user_info(attributes.user) if known else {},
        }
        self._origin: Object = {
            "sourceIPs": origin.sources,
            "userAgent": agent if len(agent) <= _MAX_USER_AGENT else agent[:_MAX_USER_AGENT] + "...TRUNCATED",
        }
        self.request_is_read = False
        self.submitted_metadata: Object | None = None
        """The metadata in the request body, if the server has already decoded it."""
        self._reference: Object | None = None
        if attributes.is_resource:
            reference = {
                "resource": attributes.resource, "namespace": attributes.namespace, "name": attributes.name,
                "apiGroup": attributes.group, "apiVersion": attributes.version, "subresource": attributes.subresource,
            }  # fmt: skip
            self._reference = {key: value for key, value in reference.items() if value}

    def impersonates(self, user: UserInfo, constraint: str) -> None:
        self._impersonation = {"impersonatedUser": user_info(user)}
        if constraint:
            self._impersonation["authenticationMetadata"] = {"impersonationConstraint": constraint}

    def decide(self, decision: Decision) -> None:
        self.annotations["authorization.k8s.io/decision"] = "allow" if decision.allowed else "forbid"
        self.annotations["authorization.k8s.io/reason"] = decision.reason

    async def response_started(self, status: int) -> None:
        """Emit ResponseStarted before the response headers are sent: once, and only for long-running requests."""
        if self.on_start is not None and not self.started:
            self.started = True
            self._status = {"metadata": {}, "code": status}
            await self.on_start()

    def fail(self, message: str, code: int) -> None:
        """Set the response status explicitly, when it cannot be read from a response."""
        self._status = {"metadata": {}, "message": message, "code": code}

    def panic(self, error: Exception) -> None:
        """Record an internal error by its exception type, never its message. Other errors are ordinary responses."""
        if isinstance(error, ApiError | StoreError | TimeoutError):
            return
        self.panicked = type(error).__name__
        self._status = {
            "metadata": {},
            "status": "Failure",
            "message": f"APIServer panic'd: {self.panicked}",
            "reason": "InternalError",
            "code": 500,
        }

    async def read_large_request(self, body: bytes, user: UserInfo) -> None:
        """Record a large body in a thread, before the request is served."""
        if threads.is_large(body):
            self.request_is_read = True
            await threads.run_if(True, user, self.read_request, body)

    def read_request(self, body: bytes) -> None:
        """Record the object reference and, if the level requires it, the request body."""
        if self._reference is None or not body:
            return
        needs_body, is_patch = self.decided.level >= Level.REQUEST, self._request.method == "PATCH"
        obj, metadata = None, self.submitted_metadata
        if needs_body or (metadata is None and not is_patch):
            obj = _decoded(body, self._request.headers.get("Content-Type", ""))
            metadata = obj.get("metadata") if isinstance(obj, dict) else None
        if isinstance(metadata, dict) and not is_patch:
            for field in ("namespace", "name", "uid", "resourceVersion"):
                if isinstance(metadata.get(field), str) and metadata[field]:
                    self._reference.setdefault(field, metadata[field])
        if needs_body and obj is not None:
            self._objects["requestObject"] = self._without_omitted_fields(obj)

    def responded(self, status: int) -> None:
        """Record the status of a response whose body is not needed."""
        self._status = {"metadata": {}, "code": status}

    def read_response(self, response: web.StreamResponse) -> None:
        """Record the response status and, if the level requires it, the response body."""
        self._status = self._status or {"metadata": {}, "code": response.status}
        if not isinstance(response, web.Response) or not isinstance(response.body, bytes):
            return
        full = self.decided.level >= Level.REQUEST_RESPONSE
        is_status = response.status >= 400 or response.body.startswith(b'{"kind":"Status"')
        if not full and not is_status:
            return
        obj = _decoded(response.body, response.headers.get("Content-Type", ""))
        if isinstance(obj, dict) and obj.get("kind") == "Status":
            status_fields = {field: obj[field] for field in _STATUS_FIELDS if field in obj}
            self._status = {"metadata": {}, **status_fields, "code": response.status}
        if full and obj is not None:
            self._objects["responseObject"] = self._without_omitted_fields(obj)

    def event(self, stage: Stage) -> Object:
        """Return the audit Event for the record's current state."""
        event: Object = {
            "kind": "Event",
            "apiVersion": "audit.k8s.io/v1",
            "level": NAMES_BY_LEVEL[self.decided.level],
            "auditID": self.id,
            "stage": str(stage),
            **self._head,
            **self._impersonation,
        }
        event.update(self._origin)
        if not event["userAgent"]:
            del event["userAgent"]
        if self._reference is not None:
            event["objectRef"] = self._reference
        if stage != Stage.REQUEST_RECEIVED:
            event["responseStatus"] = self._status or _CLOSED_EARLY
            event.update(self._objects)
        event["requestReceivedTimestamp"] = self.received
        event["stageTimestamp"] = self.received if stage == Stage.REQUEST_RECEIVED else _now()
        if self.annotations:
            event["annotations"] = dict(sorted(self.annotations.items()))
        return event

    def _without_omitted_fields(self, obj: Any) -> Any:
        if self.decided.omit_managed_fields and isinstance(obj, dict):
            for part in (obj, *_parts(obj)):
                if isinstance(part.get("metadata"), dict):
                    part["metadata"].pop("managedFields", None)
        return obj


KEY = web.RequestKey("audit", Trail)
"""The key under which a request stores its audit record."""


def trail_of(request: web.BaseRequest) -> Trail | None:
    """Return the request's audit record, or None if the request is not audited."""
    return request.get(KEY)


def source_addresses(request: web.BaseRequest) -> list[str]:
    """Return the source IPs, client first: from X-Forwarded-For, then X-Real-Ip, then the peer address."""
    addresses = []
    for text in ",".join(request.headers.getall("X-Forwarded-For", [])).split(","):
        addresses += _address(text)
    addresses += [real for real in _address(request.headers.get("X-Real-Ip", "")) if real not in addresses]
    peer = request.remote or ""
    if peer and (not addresses or addresses[-1] != peer):
        addresses.append(peer)
    return addresses


def _now() -> str:
    return format_micro_time(utc_now())


def _address(text: str) -> list[str]:
    """Return the IP address in a list, or an empty list if the string is not one (e.g. a proxy's own identifier)."""
    if not text:
        return []
    try:
        return [str(ipaddress.ip_address(text.strip()))]
    except ValueError:
        return []


def _decoded(data: bytes, content_type: str) -> Any:
    """Decode a JSON, YAML or protobuf body. Return None for anything else."""
    media = decode.media_type(content_type)
    try:
        if media.endswith("json"):
            return json_document.parse(data)
        if media.endswith("yaml"):
            return decode.decode_yaml(data)[0]
        return decode.decode_body(data, content_type).obj if media == decode.PROTOBUF else None
    except (ValueError, ApiError):
        return None  # the request was rejected as malformed, so there is no object to log


def _parts(obj: Mapping[str, Any]) -> list[Object]:
    """Return the items of a list, or the objects in a Table's rows."""
    items = [item for item in obj.get("items") or [] if isinstance(item, dict)]
    rows = [row.get("object") for row in obj.get("rows") or [] if isinstance(row, dict)]
    return [*items, *(row for row in rows if isinstance(row, dict))]
