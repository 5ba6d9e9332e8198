"""The inputs of the `limits` benchmark. Each case prepares the server for a size and returns the work to measure."""

import contextlib
import http.client
import itertools
import json
import socket
import ssl
import time
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any

from tests.bench.control_plane import ADMIN, NAMESPACE, USER, Server, put

Work = Callable[[], int]
"""Returns an HTTP status."""

CORE = f"/api/v1/namespaces/{NAMESPACE}"
CONFIG_MAPS = f"{CORE}/configmaps"
DEPLOYMENTS = f"/apis/apps/v1/namespaces/{NAMESPACE}/deployments"
JSON, YAML, APPLY = "application/json", "application/yaml", "application/apply-patch+yaml"
_numbers = itertools.count()


class Client:
    """A user of the namespace NAMESPACE."""

    def __init__(
        self, address: tuple[str, int], ca_file: str | Path, token: str, connections: contextlib.ExitStack
    ) -> None:
        self.token = token
        self._address = address
        self._connections = connections
        self._tls = ssl.create_default_context(cafile=ca_file)
        self._link = http.client.HTTPSConnection(*address, context=self._tls, timeout=120)
        connections.callback(self._link.close)

    def prepare(
        self, method: str, path: str, body: Any = None, media: str = JSON, *, accept: str = JSON, token: str = ""
    ) -> Work:
        data = body if body is None or isinstance(body, bytes) else json.dumps(body, separators=(",", ":")).encode()

        def send() -> int:
            self._link.request(
                method,
                path,
                data,
                {"Authorization": f"Bearer {token or self.token}", "Content-Type": media, "Accept": accept},
            )
            response = self._link.getresponse()
            while response.read(1 << 16):
                pass
            return response.status

        return send

    def require(self, method: str, path: str, body: Any, media: str = JSON, *, token: str = "") -> None:
        if (status := self.prepare(method, path, body, media, token=token)()) >= 300:
            raise SystemExit(f"{method} {path} failed with {status}")

    def raw(self, head: bytes) -> ssl.SSLSocket:
        """Send bytes on a new connection with a small receive buffer. It stays open until the case ends."""
        plain = socket.socket()
        plain.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        plain.settimeout(120)
        plain.connect(self._address)
        secure = self._connections.enter_context(self._tls.wrap_socket(plain, server_hostname=self._address[0]))
        with contextlib.suppress(ConnectionError, ssl.SSLError):  # the server closed it because of a limit
            secure.sendall(head)
        return secure


class BenchClient(Client):
    """A client of the benchmark's own server, which can also act as its administrator and write to its etcd."""

    def __init__(self, server: Server, etcd_url: str, connections: contextlib.ExitStack) -> None:
        super().__init__(("127.0.0.1", server.port), server.certificate, USER, connections)
        self.server = server
        self.etcd_url = etcd_url


def _name() -> str:
    return f"o{next(_numbers)}"


def _keys(count: int, value: Any = "", prefix: str = "k") -> dict[str, Any]:
    return {f"{prefix}{at}": value for at in range(count)}


def _post(plural: str, content: Callable[[int], dict[str, Any]]) -> Callable[[Client, int], Work]:
    def prepare(client: Client, size: int) -> Work:
        body = content(size)
        body.setdefault("metadata", {})["name"] = _name()
        return client.prepare("POST", plural if plural.startswith("/") else f"{CORE}/{plural}", body)

    return prepare


def _text(media: str, content: Callable[[int], str]) -> Callable[[Client, int], Work]:
    return lambda client, size: client.prepare(
        "POST", CONFIG_MAPS, content(size).replace("NAME", _name()).encode(), media
    )


def _deployment(name: str, variables: int) -> dict[str, Any]:
    container = {"name": "c", "image": "hanse.local/web:1", "env": [{"name": key} for key in _keys(variables)]}
    template = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [container]}}
    spec = {"replicas": 0, "selector": {"matchLabels": {"a": "b"}}, "template": template}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}


def _patch_variables(media: str) -> Callable[[Client, int], Work]:
    def prepare(client: Client, size: int) -> Work:
        name = _name()
        path = f"{DEPLOYMENTS}/{name}?fieldManager=m"
        client.require("PATCH", path, _deployment(name, 1), APPLY)
        return client.prepare("PATCH", path, _deployment(name, size), media)

    return prepare


def _config_map(client: Client, keys: int) -> dict[str, Any]:
    obj: dict[str, Any] = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": _name()}, "data": _keys(keys)}
    client.require("PATCH", f"{_path(obj)}?fieldManager=first", obj, APPLY)
    return obj


def _path(obj: dict[str, Any]) -> str:
    return f"{CONFIG_MAPS}/{obj['metadata']['name']}"


def _apply_keys(client: Client, size: int) -> Work:
    obj = {**_config_map(client, size), "data": _keys(size, "x")}
    return client.prepare("PATCH", f"{_path(obj)}?fieldManager=second&force=true", obj, APPLY)


def _managed_fields(client: Client, size: int) -> Work:
    obj = {**_config_map(client, size), "data": _keys(size // 2, "x")}
    entry = {"operation": "Apply", "apiVersion": "v1", "fieldsType": "FieldsV1"}
    obj["metadata"]["managedFields"] = [
        {**entry, "manager": key, "fieldsV1": {"f:data": {f"f:{key}": {}}}} for key in _keys(size)
    ]
    return client.prepare("PUT", _path(obj), obj)


def _json_patch(client: Client, size: int) -> Work:
    steps = [{"op": "add", "path": f"/data/{key}", "value": "x"} for key in _keys(size)]
    return client.prepare("PATCH", _path(_config_map(client, 1)), steps, "application/json-patch+json")


def define(client: Client, spec: dict[str, Any], group: str = "example.com") -> tuple[int, str]:
    """Create a CRD and wait until it is served. Return the status and the plural."""
    plural = _name()
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}
    versions = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
    names = {"plural": plural, "kind": plural.upper()}
    body = {
        "metadata": {"name": f"{plural}.{group}"},
        "spec": {"group": group, "scope": "Namespaced", "names": names, "versions": versions},
    }
    client.require("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", body, token=ADMIN)
    for _ in range(3000):
        if (status := client.prepare("GET", f"/apis/{group}/v1/{plural}", token=ADMIN)()) == 200:
            return status, plural
        time.sleep(0.02)
    raise SystemExit(f"{plural}.{group} is not served")


def _custom(schema: dict[str, Any], spec: Callable[[int], Any]) -> Callable[[Client, int], Work]:
    def prepare(client: Client, size: int) -> Work:
        path = f"/apis/example.com/v1/namespaces/{NAMESPACE}/{define(client, schema)[1]}"
        return _post(path, lambda count: {"spec": spec(count)})(client, size)

    return prepare


def _policy_over_pairs(client: Client, size: int) -> Work:
    name, root = _name(), "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolic"
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["configmaps"]}
    matching = {"resourceRules": [rule], "objectSelector": {"matchLabels": {"policy": name}}}
    pairs = [{"expression": "object.data.all(a, object.data.exists_one(b, a == b))"}]
    policy = {"metadata": {"name": name}, "spec": {"matchConstraints": matching, "validations": pairs}}
    client.require("POST", f"{root}ies", policy, token=ADMIN)
    binding = {"metadata": {"name": name}, "spec": {"policyName": name, "validationActions": ["Deny"]}}
    client.require("POST", f"{root}ybindings", binding, token=ADMIN)
    return _post("configmaps", lambda n: {"metadata": {"labels": {"policy": name}}, "data": _keys(n)})(client, size)


def _fill(client: BenchClient, count: int) -> str:
    """Create ServiceAccounts up to this number, and return their path."""
    path = f"{CORE}/serviceaccounts"
    present = client.server.call("GET", f"{path}?limit=1")["metadata"].get("remainingItemCount", 0)
    objects = {}
    for _ in range(present, count):
        metadata = {"name": _name(), "namespace": NAMESPACE, "labels": {"app": "a"}, "annotations": {"a": "x" * 200}}
        metadata |= {"uid": str(uuid.uuid4()), "creationTimestamp": "2026-01-01T00:00:00Z"}
        objects[f"/registry/serviceaccounts/{NAMESPACE}/{metadata['name']}"] = {
            "kind": "ServiceAccount",
            "apiVersion": "v1",
            "metadata": metadata,
        }
    put(client.etcd_url, objects)
    client.require("GET", f"{path}?limit=1", None)  # waits until the cache has them
    return path


def _list(accept: str) -> Callable[[BenchClient, int], Work]:
    return lambda client, size: client.prepare("GET", f"{_fill(client, size)}?limit={size}", accept=accept)


def _selector(client: BenchClient, size: int) -> Work:
    return client.prepare("GET", f"{_fill(client, 2000)}?labelSelector={','.join(_keys(size, prefix='!k'))}")


def _watch(client: Client, obj: dict[str, Any]) -> bytes:
    target = f"{CONFIG_MAPS}?watch=1&fieldSelector=metadata.name%3D{obj['metadata']['name']}"
    return f"GET {target} HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {client.token}\r\n\r\n".encode()


def _unread_watches(client: Client, size: int) -> Work:
    obj = _config_map(client, 1)
    for _ in range(size):
        client.raw(_watch(client, obj))
    writes = [client.prepare("PUT", _path(obj), {**obj, "data": {"a": str(at % 10) * 10**6}}) for at in range(12)]
    return lambda: max(write() for write in writes)


def _status(connection: ssl.SSLSocket) -> int:
    return int(connection.recv(100).split()[1])


def _watches(client: Client, size: int) -> Work:
    head = _watch(client, _config_map(client, 1))
    return lambda: max(_status(client.raw(head)) for _ in range(size))


def _incomplete_heads(client: Client, size: int) -> Work:
    def work() -> int:
        for _ in range(size):
            client.raw(b"GET /version HTTP/1.1\r\nX-Note: " + b"x" * 10**6)
        return client.prepare("GET", "/version")()

    return work


def _header_of_blanks(client: Client, size: int) -> Work:
    return lambda: _status(
        client.raw(b"GET /version HTTP/1.1\r\nHost: x\r\nX-Note:" + b" " * size + b"\xc3\xa9\r\n\r\n")
    )


def _role(size: int) -> dict[str, Any]:
    return {"rules": [{field: list(_keys(size)) for field in ("apiGroups", "resources", "verbs")}]}


_PAIRS = [{"rule": "self.all(a, self.exists_one(b, a == b))"}]
_UNIQUE = {"type": "array", "maxItems": 1000, "items": {"type": "integer"}, "x-kubernetes-validations": _PAIRS}

TENANT_CASES: dict[str, tuple[Callable[[Client, int], Work], int]] = {
    "header of blanks": (_header_of_blanks, 800),
    "body": (_post("configmaps", lambda n: {"data": {"a": "x" * n}}), 100_000),
    "Secret keys": (_post("secrets", lambda n: {"data": _keys(n, "eA==")}), 6000),
    "labels": (_post("configmaps", lambda n: {"metadata": {"labels": _keys(n)}}), 6000),
    "invalid labels": (_post("configmaps", lambda n: {"metadata": {"labels": _keys(n, "-", "-")}}), 20_000),
    "empty containers": (_post("pods", lambda n: {"spec": {"containers": [{}] * n}}), 10_000),
    "JSON depth": (_text(JSON, lambda n: '{"x":' + "[" * n + "]" * n + "}"), 10_000),
    "YAML depth": (_text(YAML, lambda n: "x: " + "[" * n + "]" * n), 10_000),
    "YAML keys": (
        _text(YAML, lambda n: "metadata: {name: NAME}\ndata:\n" + "".join(f" {k}: a\n" for k in _keys(n))),
        9000,
    ),
    "YAML aliases": (
        _text(
            YAML,
            lambda n: (
                f"metadata: {{name: NAME}}\ndata:\n a: &a {'x' * n}\n" + "".join(f" {k}: *a\n" for k in _keys(99))
            ),
        ),
        300_000,
    ),
    "managedFields": (_managed_fields, 800),
    "JSON patch": (_json_patch, 1000),
    "strategic patch of env": (_patch_variables("application/strategic-merge-patch+json"), 500),
    "apply of keys": (_apply_keys, 5000),
    "apply of env": (_patch_variables(APPLY), 5000),
    "Role product": (_post(f"/apis/rbac.authorization.k8s.io/v1/namespaces/{NAMESPACE}/roles", _role), 30),
    "unread watches": (_unread_watches, 10),
    "watches": (_watches, 30),
    "incomplete heads": (_incomplete_heads, 5),
}
"""The cases that need only the rights of one namespace."""

CASES: dict[str, tuple[Callable[[BenchClient, int], Work], int]] = {
    **TENANT_CASES,
    "CEL rule over pairs": (_custom(_UNIQUE, lambda n: list(range(n))), 100),
    "custom list": (_custom({"type": "array", "items": {"type": "integer", "minimum": 0}}, lambda n: [1] * n), 100_000),
    "schema pattern": (_custom({"type": "string", "pattern": "^(a+)+$"}, lambda n: "a" * n + "!"), 100_000),
    "CEL policy over pairs": (_policy_over_pairs, 300),
    "selector terms": (_selector, 500),
    "list as JSON": (_list(JSON), 2000),
    "list as table": (_list("application/json;as=Table;v=v1;g=meta.k8s.io"), 2000),
    "list as YAML": (_list(YAML), 2000),
}
"""Each case with its usual size."""
