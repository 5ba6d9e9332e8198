"""
The data types and interfaces that authentication, authorization and admission share.

The names and meanings are upstream's.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol

from cluster.api.resources import Resource
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import Forbidden, forbidden

CREATE, UPDATE, DELETE, CONNECT = "CREATE", "UPDATE", "DELETE", "CONNECT"


@dataclass(frozen=True, slots=True)
class UserInfo:
    """The authenticated user. `extra` values are lists, as in SubjectAccessReview."""

    name: str
    groups: tuple[str, ...] = ()
    uid: str = ""
    extra: Mapping[str, tuple[str, ...]] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Impersonation:
    user: UserInfo
    constraint: str = ""
    """The verb of the constrained mode that allowed it, such as `impersonate:user-info`."""


WEBSOCKET_TOKEN_PREFIX = "base64url.bearer.authorization.k8s.io."  # noqa: S105
"""A WebSocket subprotocol with this prefix carries a bearer token."""
ANONYMOUS = UserInfo("system:anonymous", ("system:unauthenticated",))
LOOPBACK = UserInfo("system:apiserver", ("system:masters", "system:authenticated"))
"""The identity for the apiserver's own writes."""


@dataclass(frozen=True, slots=True)
class Attributes:
    """The attributes of a request for authorization. A non-resource request has a `path` and an empty `resource`."""

    user: UserInfo
    verb: str
    """get, list, watch, create, update, patch, delete, deletecollection, or the lower-case HTTP method."""
    group: str = ""
    version: str = ""
    resource: str = ""
    """The plural resource name."""
    subresource: str = ""
    namespace: str = ""
    name: str = ""
    path: str = ""
    """The URL path. It is always set, but only authorizes non-resource requests."""
    label_selector: str = ""
    field_selector: str = ""

    @property
    def is_resource(self) -> bool:
        return bool(self.resource)


@dataclass(frozen=True, slots=True)
class Decision:
    allowed: bool
    reason: str = ""
    """For the log and the status of a SubjectAccessReview. A 403 must be understandable without it."""
    denied: bool = False
    """True stops the authorizer chain. Neither allowed nor denied means "no opinion"."""


class Authorizer(Protocol):
    async def authorize(self, attributes: Attributes) -> Decision: ...


class ObjectReader(Protocol):
    """
    Read-only access to the watch cache: no I/O, and at most a few milliseconds stale.

    The returned objects are shared and must not be modified.
    """

    def get(self, resource: Resource, namespace: str, name: str) -> Object | None: ...

    def list(self, resource: Resource, namespace: str = "") -> Sequence[Object]:
        """Return all objects of the resource, or those in one namespace."""

    def version(self, resource: Resource) -> int:
        """Return a number that changes whenever any object of the resource does, for invalidating derived caches."""

    async def get_current(self, resource: Resource, namespace: str, name: str) -> Object | None:
        """Like `get`, but consistent: the result includes all earlier writes (one quorum read)."""


class ObjectWriter(Protocol):
    """The write path for the apiserver's own objects, with validation but without admission or authorization."""

    async def create(self, resource: Resource, obj: Object) -> Object:
        """Raises AlreadyExists, Invalid."""

    async def update(self, resource: Resource, obj: Object, subresource: str = "") -> Object:
        """
        Update the object or its `status`. `metadata.resourceVersion`, if set, is a precondition.

        Raises NotFound, Conflict or Invalid.
        """


@dataclass(slots=True)
class Reinvocation:
    """
    The per-request state of mutating webhooks and policies across reinvocation.

    The chain runs a second time, but never a third, if an object is mutated after an earlier plugin has seen it.
    """

    wanted: bool = False
    second: bool = False
    """Whether this is the second pass."""
    state: dict[str, Any] = field(default_factory=dict)
    """Plugin-specific state, by plugin name."""


@dataclass(slots=True)
class AdmissionRequest:
    """A request in admission. Mutating plugins modify `obj` in place; validating plugins only raise errors."""

    operation: str
    """CREATE, UPDATE, DELETE or CONNECT."""
    resource: Resource
    subresource: str
    namespace: str
    name: str
    """Empty for a create with generateName until the name has been generated."""
    obj: Object | None
    """
    None for DELETE. For a subresource with its own kind, that object (Binding, Scale, Eviction, TokenRequest). For
    CONNECT, the options, such as PodExecOptions.
    """
    old: Object | None
    """None for CREATE. Plugins must not modify it."""
    user: UserInfo
    dry_run: bool = False
    options: Object = field(default_factory=dict)
    warnings: list[str] = field(default_factory=list)
    """Sent to the client as Warning headers."""
    annotations: dict[str, str] = field(default_factory=dict)
    """Audit annotations, with keys of the form `plugin.example/key`."""
    reinvocation: Reinvocation | None = None
    """Created by the first plugin that needs it."""
    changed: bool = False
    """Set if a webhook or policy mutated the object, so that server-managed fields must be reset."""


class Admission(Protocol):
    """The admission chain, as the registry uses it."""

    async def mutate(self, request: AdmissionRequest) -> None:
        """Mutate the object. Raises ApiError (usually Forbidden or Invalid) to reject the request."""

    async def validate(self, request: AdmissionRequest) -> None:
        """Validate the object after defaulting, mutation and schema validation. Raises ApiError to reject it."""


def user_info(user: UserInfo) -> Object:
    """Return the user in its API form."""
    info: Object = {"username": user.name}
    if user.uid:
        info["uid"] = user.uid
    if user.groups:
        info["groups"] = list(user.groups)
    if user.extra:
        info["extra"] = {key: list(values) for key, values in user.extra.items()}
    return info


def refuse(request: AdmissionRequest, detail: str) -> Forbidden:
    """Return the error `pods "x" is forbidden: why` for the request's object, using generateName if it has no name."""
    metadata = metadata_of(request)
    name = request.name or metadata.get("name") or metadata.get("generateName") or "Unknown"
    return forbidden(request.resource.group, request.resource.plural, name, detail)


def metadata_of(request: AdmissionRequest) -> Object:
    obj = request.obj if request.obj is not None else request.old
    return (obj or {}).get("metadata") or {}
