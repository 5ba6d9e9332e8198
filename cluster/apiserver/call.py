"""A request for one resource, as passed from the router to the verb handlers."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Protocol

from aiohttp import web

from cluster.api.protobuf_encoding import message_for
from cluster.apiserver.limits import threads
from cluster.apiserver.negotiation import OBJECT, TABLE, WITHOUT_PROTOBUF, View, negotiate, not_acceptable
from cluster.apiserver.registry.generic import WriteContext, is_large
from cluster.apiserver.registry.kinds import Kind
from cluster.apiserver.requests import UserInfo
from cluster.apiserver.router import Route
from cluster.machinery.decode import decode_body
from cluster.machinery.given_empty import GivenEmpty
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import BadRequest

_INCLUDABLE = frozenset({"", "None", "Metadata", "Object"})


class MinimalRequest(Protocol):
    """The part of an HTTP request that most verbs need. Fast path requests provide only this."""

    @property
    def headers(self) -> Mapping[str, str]: ...

    async def read(self) -> bytes:
        """Return the request body."""


@dataclass(slots=True)
class Call:
    """A routed and authenticated request for one resource."""

    request: MinimalRequest
    route: Route
    user: UserInfo
    kind: Kind
    warnings: list[str] = field(default_factory=list)
    audit_annotations: dict[str, str] = field(default_factory=dict)
    given_empty: list[GivenEmpty] = field(default_factory=list)
    """The fields that were explicitly empty in the submitted or patched object."""
    large: bool = False
    """Whether the body is so large that threads process it."""
    submitted_metadata: Object | None = None
    """The metadata in the body, if it has been decoded, so that the audit record need not decode it again."""

    async def body(self) -> bytes:
        """Read the request body and set `large`."""
        data = await self.request.read()
        self.large = is_large(self.kind, data)
        return data

    def view(self) -> View:
        """Negotiate the response format. Raises NotAcceptable, or BadRequest for an invalid `includeObject`."""
        view = negotiate(self.request.headers.get("Accept", ""))
        resource = self.kind.resource
        if view.protobuf and view.shape == OBJECT and message_for(resource.api_version, resource.kind) is None:
            raise not_acceptable(WITHOUT_PROTOBUF)
        if view.shape == TABLE and self.include not in _INCLUDABLE:
            raise BadRequest(
                f'Unable to convert to Table as requested: includeObject: Invalid value: "{self.include}": '
                "must be 'Metadata', 'Object', 'None', or empty"
            )
        return view

    @property
    def http(self) -> web.BaseRequest:
        """The full HTTP request, for verbs that proxy or stream. These never use the fast path."""
        if not isinstance(self.request, web.BaseRequest):
            raise TypeError(f"{self.route.verb} {self.route.path} requires a full HTTP request")
        return self.request

    @property
    def include(self) -> str:
        return self.route.query.get("includeObject", "")

    def context(self, options: Object) -> WriteContext:
        return WriteContext(
            user=self.user,
            dry_run=bool(options.get("dryRun")),
            field_manager=options.get("fieldManager") or manager_of(self.request.headers.get("User-Agent", "")),
            options=options,
            warnings=self.warnings,
            audit_annotations=self.audit_annotations,
            given_empty=self.given_empty,
            large=self.large,
        )


async def read_object(request: MinimalRequest, user: UserInfo, kind: str) -> Object:
    """Read and decode the body of a request for a subresource or review. Raises BadRequest."""
    data, media = await request.read(), request.headers.get("Content-Type", "")
    return (await threads.run_if(threads.is_large(data), user, decode_body, data, media, kind)).obj


def manager_of(user_agent: str) -> str:
    """Return the default field manager: the part of the User-Agent before the first slash."""
    name = "".join(c for c in user_agent[:1024].split("/", 1)[0] if c.isprintable())[:128]
    return name or "unknown"
