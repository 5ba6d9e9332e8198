"""The verb handlers: pass an authenticated and authorized request to the registry and build the response."""

from collections.abc import Callable
from functools import partial

import orjson
from aiohttp import web

from cluster.api.custom_resource import CustomResource
from cluster.api.resources import Resource
from cluster.apiserver import patches, responses, rules, write_options
from cluster.apiserver.authorization.authorizer import UnionAuthorizer, forbidden_error
from cluster.apiserver.call import Call
from cluster.apiserver.limits import threads
from cluster.apiserver.negotiation import OBJECT, WATCHED, not_acceptable
from cluster.apiserver.reads import list_options, representations, selection
from cluster.apiserver.reads.list import Lister
from cluster.apiserver.reads.projected import Projector
from cluster.apiserver.reads.watch import Watcher
from cluster.apiserver.registry import unsafe_deletion
from cluster.apiserver.registry.generic import Writer, check_conditions
from cluster.apiserver.registry.kinds import Kind
from cluster.apiserver.requests import Attributes, Authorizer
from cluster.machinery import json_document
from cluster.machinery.decode import decode_body
from cluster.machinery.field_selectors import FieldSelector
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import AlreadyExists, BadRequest, NotFound, method_not_allowed, not_found
from cluster.store.encoding import Entry

_LARGE_LIST = 1000
"""The number of objects from which a thread builds a table, because each object must be decoded."""


class Verbs:
    def __init__(
        self, writer: Writer, lister: Lister, watcher: Watcher, projector: Projector, authorizer: Authorizer
    ) -> None:
        self.writer = writer
        self.lister = lister
        self.watcher = watcher
        self._projector = projector
        self._authorizer = authorizer

    async def serve(self, call: Call) -> web.StreamResponse:
        verb = call.route.verb
        misplaced = (verb == "create" and call.route.name) or (verb in ("update", "patch") and not call.route.name)
        if misplaced or verb not in call.kind.resource.verbs:
            raise method_not_allowed()
        match verb:
            case "get":
                return await self.get(call)
            case "list":
                return await self.list_objects(call)
            case "watch":
                return await self.watch(call)
            case _:
                return await self.write(call)

    async def write(self, call: Call) -> web.Response:
        """Serve a mutating verb that the resource supports."""
        match call.route.verb:
            case "create":
                return await self.create(call)
            case "update":
                return await self.update(call)
            case "patch":
                return await self.patch(call)
            case "delete":
                return await self.delete(call)
            case "deletecollection":
                return await self.delete_collection(call)
            case _:
                raise method_not_allowed()

    def respond(self, call: Call, entry: Entry, status: int = 200) -> web.Response:
        view = call.view()
        return self.with_warnings(
            call, responses.body(representations.one(call.kind, entry, view, call.include), status=status)
        )

    @staticmethod
    def with_warnings(call: Call, response: web.Response) -> web.Response:
        """Add the request's warnings to the response."""
        responses.add_warnings(response, call.warnings)
        return response

    # Reads.

    async def read(self, kind: Kind, namespace: str, name: str, resource_version: str = "") -> Entry:
        """Read one object, at least as recent as `resource_version`. Raises NotFound or Timeout."""
        await self.lister.fresh(resource_version)
        entry = kind.cache.get(namespace, name)
        if entry is None:
            kind.cache.check_readable(namespace, name)
            raise not_found(kind.resource.group, kind.resource.plural, name)
        return await kind.converted_entry(entry) if kind.converts else entry

    async def get(self, call: Call) -> web.Response:
        route, kind = call.route, call.kind
        view = call.view()
        if route.query.flag("export"):
            raise BadRequest("the export parameter, deprecated since v1.14, is no longer supported")
        version = route.query.text("resourceVersion")
        list_options.check_version(version)
        entry = await self.read(kind, route.namespace, route.name, version)
        shown = kind.encode(entry) if view.shape == OBJECT else representations.one(kind, entry, view, call.include)
        return self.with_warnings(call, responses.body(shown))

    async def list_objects(self, call: Call) -> web.Response:
        route, kind = call.route, call.kind
        view = call.view()
        options = list_options.parse(route)
        matches = selection.build(kind.resource, options.label_selector, options.field_selector)
        if view.projection and (reduced := await self._projector.body(kind, route.namespace, options, matches, view)):
            data = reduced
        elif view.shape == OBJECT:
            data = await self.lister.body(kind, route.namespace, options, matches, view, call.include)
        else:
            entries, meta = await self.lister.entries(kind, route.namespace, options, matches)
            large = len(entries) > _LARGE_LIST or (
                sum(len(entry.item) for entry in entries) > responses.LARGE
                and not representations.is_prepared(kind, entries, view, call.include)
            )
            data = await threads.run_if(large, call.user, representations.many, kind, entries, meta, view, call.include)
        return self.with_warnings(call, responses.body(data))

    async def watch(self, call: Call) -> web.StreamResponse:
        route, kind = call.route, call.kind
        view = call.view()
        if view.yaml:
            raise not_acceptable(WATCHED)
        options = list_options.parse(route)
        matches = selection.build(kind.resource, options.label_selector, options.field_selector, route.name)
        fields = FieldSelector.parse(options.field_selector if route.name else "")
        if not fields.empty and fields.exact("metadata.name") != route.name:
            raise BadRequest("fieldSelector metadata.name doesn't match requested name")
        kind = self._projector.watched(kind, route.namespace, matches, view)
        return await self.watcher.serve(
            call.http, call.user, kind, route.namespace, options, matches, view, call.include, self._revocation(call)
        )

    def _revocation(self, call: Call) -> Callable[[], bool] | None:
        if not isinstance(self._authorizer, UnionAuthorizer):
            return None
        route = call.route
        watched = Attributes(
            call.user,
            "watch",
            route.group,
            route.version,
            route.resource,
            namespace=route.namespace,
            name=route.name,
            field_selector=list_options.parse(route).field_selector,
        )
        return self._authorizer.revocation_check(watched)

    # Writes.

    async def decode(self, call: Call, options: Object, kind: Kind | None = None) -> Object:
        """Decode and normalize the request's object, applying fieldValidation. Raises BadRequest."""
        data = await call.body()
        return await threads.run_if(
            call.large, call.user, self._decode, call, data, options, (kind or call.kind).resource
        )

    @staticmethod
    def _decode(call: Call, data: bytes, options: Object, resource: Resource) -> Object:
        decoded = decode_body(data, call.request.headers.get("Content-Type", ""), resource.kind)
        obj = decoded.obj
        if isinstance(metadata := obj.get("metadata"), dict):
            call.submitted_metadata = dict(metadata)
        unknown = rules.normalize(resource, obj, call.given_empty)
        errors = [*decoded.duplicates, *unknown]
        if decoded.duplicates and unknown and data[:1] == b"{" and not isinstance(resource, CustomResource):
            errors = json_document.in_reading_order(data, errors)
        write_options.check_strictness(resource, options, errors, call.warnings)
        return obj

    async def create(self, call: Call) -> web.Response:
        call.view()
        options = write_options.check_write(call.route, "CreateOptions")
        obj = await self.decode(call, options)
        await threads.run_if(call.large, call.user, call.kind.inspect_body, obj, await call.request.read())
        entry = await self.writer.create(call.kind, call.route.namespace, obj, call.context(options))
        return self.respond(call, entry, 201)

    async def check_creation(self, call: Call) -> None:
        """Authorize the create that results from updating a missing object. Raises Forbidden."""
        await self._authorize(call, "create")

    async def _authorize(self, call: Call, verb: str) -> None:
        route, resource = call.route, call.kind.resource
        wanted = Attributes(
            user=call.user,
            verb=verb,
            group=resource.group,
            version=resource.version,
            resource=resource.plural,
            namespace=route.namespace,
            name=route.name,
            path=route.path,
        )
        decision = await self._authorizer.authorize(wanted)
        if not decision.allowed:
            raise forbidden_error(wanted, decision.reason)

    async def update(self, call: Call, subresource: str = "") -> web.Response:
        call.view()
        route = call.route
        options = write_options.check_write(route, "UpdateOptions")
        obj = await self.decode(call, options)
        write_options.check_name(route.name, obj)
        data, body = orjson.dumps(obj), await call.request.read()

        async def make(old: Object) -> Object:
            wanted: Object = orjson.loads(data)
            await threads.run_if(call.large, call.user, call.kind.inspect_body, wanted, body)
            if old:
                check_conditions(call.kind, wanted["metadata"], old["metadata"])
            return wanted

        context = call.context(options)
        while True:
            try:
                entry = await self.writer.update(
                    call.kind, route.namespace, route.name, make, context, subresource=subresource, copy=False
                )
                return self.respond(call, entry)
            except NotFound:
                if subresource or not call.kind.strategy.create_on_update:
                    raise
            context.check_creation = partial(self.check_creation, call)
            wanted = await make({})
            wanted["metadata"].pop("resourceVersion", None)
            try:
                entry = await self.writer.create(call.kind, route.namespace, wanted, context)
            except AlreadyExists:
                continue  # created concurrently; retry as an update
            return self.respond(call, entry, 201)

    async def patch(self, call: Call, subresource: str = "") -> web.Response:
        entry, status = await patches.patch(self.writer, call, partial(self.check_creation, call), subresource)
        return self.respond(call, entry, status)

    async def delete_options(self, call: Call) -> Object:
        data = await call.body()

        def decode() -> Object:
            body_options: Object | None = None
            if data:
                document = b"{}" if data.strip() == b"null" else data  # Go decodes null as a struct without values
                body_options = decode_body(document, call.request.headers.get("Content-Type", ""), "DeleteOptions").obj
                write_options.normalize_delete(body_options)
            return write_options.check_delete(call.route, body_options)

        return await threads.run_if(call.large, call.user, decode)

    async def delete(self, call: Call) -> web.Response:
        route, kind = call.route, call.kind
        call.view()
        options = await self.delete_options(call)
        if unsafe_deletion.is_requested(options):
            return await self._delete_unreadable(call, dry_run=bool(options.get("dryRun")))
        entry, gone = await self.writer.delete(kind, route.namespace, route.name, options, call.context(options))
        if not gone or kind.strategy.returns_deleted:
            return self.respond(call, entry)
        resource = kind.resource
        details: Object = {"name": entry.name}
        if resource.group:
            details["group"] = resource.group
        details |= {"kind": resource.plural, "uid": entry.uid}
        status = {"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "details": details}
        return self.with_warnings(call, responses.json(status))

    async def _delete_unreadable(self, call: Call, *, dry_run: bool) -> web.Response:
        route = call.route
        call.audit_annotations[unsafe_deletion.AUDIT_ANNOTATION] = ""
        await self._authorize(call, unsafe_deletion.VERB)
        await unsafe_deletion.delete(self.writer.store, call.kind, route.namespace, route.name, dry_run=dry_run)
        status = {"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 200}
        return responses.json({**status, "details": {"name": route.name, "kind": call.kind.resource.kind}})

    async def delete_collection(self, call: Call) -> web.Response:
        route, kind = call.route, call.kind
        view = call.view()
        options = await self.delete_options(call)
        wanted = list_options.parse(route)
        matches = selection.build(kind.resource, wanted.label_selector, wanted.field_selector)
        entries, meta = await self.lister.entries(kind, route.namespace, wanted, matches)
        context = call.context(options)
        for entry in entries:
            try:
                await self.writer.delete(kind, entry.namespace, entry.name, options, context)
            except NotFound:
                continue  # already deleted
        return self.with_warnings(call, responses.body(representations.many(kind, entries, meta, view, call.include)))
