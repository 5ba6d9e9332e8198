"""
A lightweight in-memory member cluster that serves, over real sockets, the APIs that the federation uses.

    async with FakeMember() as member:
        member.behaves.latency = 2.0
        ... ClientConfig(servers=(member.url,)) ...
        member.writes["apply", "deployments.apps"]

It passes the same contract tests as Hanse's API server (tests/integration/federation/test_member_contract.py).
`member.behaves` injects quirks, latency and failures at run time. One process can run a hundred members.
"""

import asyncio
import contextlib
import random
import ssl
from collections import Counter
from collections.abc import Mapping
from typing import Any, Self

import orjson
from aiohttp import web

from cluster.api.problems import kinds as problem_kinds
from cluster.api.problems.records import object_of, place_of
from cluster.api.resources import Resource
from cluster.client.kubeconfig import ClientConfig
from cluster.clock import utc_now
from cluster.machinery.decode import decode_body
from cluster.machinery.objects import Key, Object
from cluster.machinery.status_errors import ApiError, InternalError, NotFound, TooManyRequests, Unauthorized
from cluster.machinery.timestamps import format_time
from cluster.version import VERSION_FIELD
from tests.fakes.member.peculiarities import WRITES, Peculiarities
from tests.fakes.member.requests import WATCH_SECONDS, Api, NoSuchPath, json_answer, require_method
from tests.fakes.member.writes import MADE, WriteOptions


class FakeMember:
    """A fake member, which serves inside `async with`. Its objects survive `crash` and `come_back`."""

    def __init__(
        self, name: str = "member", behaves: Peculiarities | None = None, *, tls: ssl.SSLContext | None = None
    ) -> None:
        self.name = name
        self.behaves = behaves or Peculiarities()
        self.api = Api(self.behaves)
        self.requests: Counter[tuple[str, str]] = Counter()
        """Request counts by verb and resource. The resource is empty for non-resource paths."""
        self.held: list[web.BaseRequest] = []
        """Requests that are waiting for `resume`, oldest first. Cancelled requests are removed."""
        self._tls = tls
        self._port = 0
        self._server = web.Server(self._answer, access_log=None, handler_cancellation=True)
        self._listener: asyncio.Server | None = None
        self._resumed = asyncio.Event()

    @property
    def writes(self) -> Counter[tuple[str, str]]:
        """Counts of writes that changed something, by verb and resource."""
        return self.api.writes.done

    @property
    def url(self) -> str:
        return f"{'https' if self._tls else 'http'}://127.0.0.1:{self._port}"

    @property
    def config(self) -> ClientConfig:
        return ClientConfig(servers=(self.url,), token=self.behaves.token, insecure=self._tls is not None)

    async def __aenter__(self) -> Self:
        await self.come_back()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.crash()
        await self._server.shutdown(0.1)

    # --- fault injection

    async def come_back(self) -> None:
        """Listen on the previous port, unless already listening."""
        if self._listener is not None:
            return
        loop = asyncio.get_running_loop()
        self._listener = await loop.create_server(
            self._server, "127.0.0.1", self._port, ssl=self._tls, reuse_address=True, backlog=512, start_serving=False
        )
        self._port = self._listener.sockets[0].getsockname()[1]
        await self._listener.start_serving()  # if this is canceled, `crash` still finds the listener

    async def crash(self) -> None:
        """Stop listening and abort all open connections."""
        if (listener := self._listener) is not None:
            self._listener = None
            try:
                # asyncio leaks a socket that it has accepted if the listener closes before it has a protocol.
                asyncio.get_running_loop().remove_reader(listener.sockets[0].fileno())
                for _ in range(3):
                    await asyncio.sleep(0)
            finally:
                listener.close()
        for connection in list(self._server.connections):
            if connection.transport is not None:
                connection.transport.abort()
        await asyncio.sleep(0)

    def hang(self) -> None:
        """Accept requests without responding, and pause watches, until `resume`."""
        self._resumed.clear()
        self.behaves.hangs = True

    def resume(self) -> None:
        self.behaves.hangs = False
        self._resumed.set()

    def forget_history(self) -> None:
        """Simulate compaction: end every watch with 410 and expire all earlier resourceVersions."""
        self.api.store.forget()
        for watcher in list(self.api.watchers):
            watcher.fail(ApiError("The resourceVersion for the provided watch is too old.", code=410, reason="Expired"))

    def go_back(self, version: int = 1) -> None:
        """Restart resourceVersions from `version`, as in a cluster restored from a snapshot."""
        self.api.store.go_back(version)
        for watcher in list(self.api.watchers):
            watcher.end()

    # --- direct object access

    def get(self, resource: Resource, name: str, namespace: str = "") -> Object | None:
        stored = self.api.store.get(resource, Key(namespace, name))
        return stored.decode(resource) if stored is not None else None

    def objects(self, resource: Resource, namespace: str = "") -> list[Object]:
        return [stored.decode(resource) for stored in self.api.store.objects(resource, namespace)]

    def put(self, resource: Resource, obj: Object) -> None:
        """Create or update an object as a user of the member would. Not counted as a request."""
        metadata = obj["metadata"]
        key = Key(metadata.get("namespace") or "", metadata["name"])
        requested = WriteOptions(MADE, manager="rival")
        if self.api.store.get(resource, key) is None:
            self.api.writes.create(resource, key.namespace, obj, requested)
        else:
            self.api.writes.update(resource, key, lambda _: obj, requested)

    def put_status(self, resource: Resource, obj: Object) -> None:
        """Update an object's status as one of the member's controllers would."""
        key = Key(obj["metadata"].get("namespace") or "", obj["metadata"]["name"])
        self.api.writes.update(resource, key, lambda _: obj, WriteOptions(MADE, manager="rival", subresource="status"))

    def remove(self, resource: Resource, name: str, namespace: str = "") -> None:
        self.api.store.remove(resource, Key(namespace, name))

    # --- requests

    async def _answer(self, request: web.BaseRequest) -> web.StreamResponse:
        behaves = self.behaves
        if behaves.hangs:
            self.held.append(request)
            try:
                await self._resumed.wait()
            finally:
                self.held.remove(request)
        if behaves.latency:
            await asyncio.sleep(behaves.latency)
        try:
            response = await self._serve(request)
        except NoSuchPath:
            response = web.Response(text="404 page not found\n", status=404)
        except ApiError as error:
            response = json_answer(orjson.dumps(error.status), error.http_code)
            if error.retry_after is not None:
                response.headers["Retry-After"] = str(error.retry_after)
        return response

    async def _serve(self, request: web.BaseRequest) -> web.StreamResponse:
        behaves, path, method = self.behaves, request.rel_url.path, request.method
        token = request.headers.get("Authorization", "").removeprefix("Bearer ")
        if behaves.rejects_issued_tokens and token in self.api.tokens:
            raise Unauthorized("Unauthorized")
        if path in ("/readyz", "/livez", "/healthz"):
            self._fail_in_bursts()
            return web.Response(text="ok")
        self._authenticate(token)
        self._fail_in_bursts()
        if path == "/version":
            major, minor = behaves.version.lstrip("v").split(".")[:2]
            version = {"major": major, "minor": minor, "gitVersion": behaves.version, "platform": "linux/amd64"}
            return json_answer(orjson.dumps(version | {VERSION_FIELD: behaves.hanse_version}))
        if path.endswith("/selfsubjectaccessreviews"):  # every client is a tenant, because there is no authorizer
            asked = orjson.loads(await request.read())["spec"]["resourceAttributes"]["verb"]
            return json_answer(orjson.dumps({"status": {"allowed": asked not in ("impersonate", "escalate")}}))
        if path.startswith(f"/apis/{problem_kinds.GROUP}/") and not self.api.serves(problem_kinds.CHECKS):
            return json_answer(orjson.dumps(self._problem_list(path.split("/")[4])))
        if method == "GET":
            document = self.api.document(path, request.headers.get("Accept", ""))
            if document is not None:
                self.requests["discovery", ""] += 1
                return json_answer(document.body, content_type=document.content_type)
        resource, namespace, name, subresource = self.api.find(path)
        query = request.rel_url.query
        verb = _verb(method, name, query, request.headers.get("Content-Type", ""))
        self.requests[verb, resource.qualified] += 1
        if verb not in WRITES:
            if error := behaves.unlisted.get(resource.kind):
                raise error
            return await self._read(request, resource, Key(namespace, name), subresource, query)
        if behaves.throttled and random.random() < behaves.throttled:
            text = "the server has received too many requests and has asked us to try again later"
            raise TooManyRequests(text, retry_after=behaves.retry_after)
        body = await request.read()
        if behaves.write_latency:
            await asyncio.sleep(behaves.write_latency)
        requested = WriteOptions(
            verb,
            manager=query.get("fieldManager") or request.headers.get("User-Agent", "unknown").partition("/")[0],
            dry_run=query.get("dryRun") == "All",
            subresource=subresource,
            tracks=verb != "apply",
        )
        content = request.headers.get("Content-Type", "")
        response = self._write(resource, Key(namespace, name), requested, query, body, content)
        if behaves.losing_answers and random.random() < behaves.losing_answers and request.transport is not None:
            request.transport.abort()
        return response

    def _problem_list(self, plural: str) -> Object:
        """Answer for the evaluator that the member does not run."""
        if plural == problem_kinds.CHECKS.plural:
            return {"status": {"time": self.behaves.last_check or format_time(utc_now())}}
        return {"items": [object_of(each) for each in self.behaves.problems if place_of(each)[0].plural == plural]}

    def _authenticate(self, token: str) -> None:
        expected = self.behaves.token
        if expected and token != expected and token not in self.api.tokens:
            raise Unauthorized("Unauthorized")

    def _fail_in_bursts(self) -> None:
        if self.behaves.error_burst > 0:
            self.behaves.error_burst -= 1
            raise InternalError("Internal error occurred: etcdserver: request timed out")

    async def _read(
        self, request: web.BaseRequest, resource: Resource, key: Key, subresource: str, query: Mapping[str, str]
    ) -> web.StreamResponse:
        partial = "as=PartialObjectMetadata" in request.headers.get("Accept", "")
        if query.get("watch") in ("true", "1"):
            return await self._watch(request, resource, key, query, partial=partial)
        if not key.name:
            return json_answer(self.api.listing(resource, key.namespace, query, partial=partial))
        stored = self.api.store.get(resource, key)
        if stored is None:
            raise _not_found(resource, key)
        if subresource == "scale":
            return json_answer(orjson.dumps(self.api.scale(resource, stored)))
        if subresource not in ("", "status"):
            raise NotFound("the server could not find the requested resource")
        return json_answer(self.api.encoder(resource, partial=partial)(stored))

    async def _watch(
        self, request: web.BaseRequest, resource: Resource, key: Key, query: Mapping[str, str], *, partial: bool
    ) -> web.StreamResponse:
        watcher = self.api.watch(resource, key.namespace, key.name, query, partial=partial)
        seconds = float(query.get("timeoutSeconds") or WATCH_SECONDS)
        try:
            response = web.StreamResponse(headers={"Content-Type": "application/json"})
            response.enable_chunked_encoding()
            with contextlib.suppress(ConnectionError):  # the client disconnected
                await response.prepare(request)
                await watcher.serve(response, seconds, self.api.store, self.behaves, self._resumed)
                await response.write_eof()
        finally:
            self.api.watchers.discard(watcher)
        return response

    def _write(
        self, resource: Resource, key: Key, requested: WriteOptions, query: Mapping[str, str], body: bytes, content: str
    ) -> web.Response:
        """Perform a write synchronously, so that writes never interleave."""
        api, verb = self.api, requested.verb
        if verb in ("delete", "deletecollection"):
            options: Object = orjson.loads(body) if body else {}
            if options.get("dryRun") == ["All"]:
                requested = WriteOptions(verb, dry_run=True)
            if "propagationPolicy" in query:
                options["propagationPolicy"] = query["propagationPolicy"]
            if verb == "deletecollection":
                return json_answer(api.delete_all(resource, key.namespace, query, options, requested))
            stored, gone = api.writes.delete(resource, key, options, requested)
            return json_answer(_deleted(resource, stored) if gone else stored.encode(resource))
        if verb in ("patch", "apply"):
            stored, status = api.patch(resource, key, content, body, query, requested)
            return json_answer(stored.encode(resource), status)
        obj: Any = orjson.loads(body) if body[:1] == b"{" else decode_body(body, content, resource.kind).obj
        if requested.subresource == "token":
            return json_answer(orjson.dumps(api.token(key.namespace, key.name, obj)), 201)
        if verb == "create":
            return json_answer(api.writes.create(resource, key.namespace, obj, requested).encode(resource), 201)
        return json_answer(api.writes.update(resource, key, lambda _: obj, requested).encode(resource))


def _verb(method: str, name: str, query: Mapping[str, str], content: str) -> str:
    if method == "GET":
        return "watch" if query.get("watch") in ("true", "1") else "get" if name else "list"
    if method == "PATCH":
        return "apply" if content.startswith("application/apply-patch") else "patch"
    known = {"POST": "create", "PUT": "update", "DELETE": "delete" if name else "deletecollection"}
    if method not in known:
        raise require_method(method)
    return known[method]


def _not_found(resource: Resource, key: Key) -> NotFound:
    details = {"name": key.name, "kind": resource.plural, **({"group": resource.group} if resource.group else {})}
    return NotFound(f'{resource.qualified} "{key.name}" not found', details=details)


def _deleted(resource: Resource, stored: Any) -> bytes:
    """Return the Status response for an object that was deleted immediately."""
    uid = orjson.loads(stored.body)["metadata"]["uid"]
    details = {"name": stored.key.name, "kind": resource.plural, "uid": uid}
    if resource.group:
        details["group"] = resource.group
    status = {"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "details": details}
    return orjson.dumps(status)
