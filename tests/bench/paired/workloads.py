"""The requests that the paired benchmark sends, and the objects that they need."""

import itertools
import ssl
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Any

from tests.bench.control_plane import ADMIN, NAMESPACE, config_map, pod
from tests.bench.paired.client import request
from tests.bench.paired.servers import Server
from tests.fakes.protobuf_encoder import envelope
from tests.waiting import eventually

CONNECTIONS, NODES, LISTED = 16, 8, 500
CORE = f"/api/v1/namespaces/{NAMESPACE}"
_LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
_WIDGETS = f"/apis/bench.test/v1/namespaces/{NAMESPACE}/widgets"
_TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json"
_PROTOBUF = "application/vnd.kubernetes.protobuf"
_GO_CLIENT = {"kind": _PROTOBUF, "accept": f"{_PROTOBUF},application/json"}
_RULES = [
    {"rule": "self.minimum <= self.replicas && self.replicas <= self.maximum"},
    {"rule": "self.ports.all(p, self.ports.exists_one(q, p.name == q.name))"},
    {"rule": "self.image.matches('^[a-z0-9./:-]+$')"},
]


@dataclass
class Load:
    """For each connection, its TLS context and its requests. Watchers have a request and an event count."""

    senders: list[tuple[ssl.SSLContext, list[bytes]]]
    watchers: list[tuple[ssl.SSLContext, bytes, int]] = field(default_factory=list)
    counts_events: bool = False

    @property
    def size(self) -> int:
        return (
            sum(watcher[2] for watcher in self.watchers)
            if self.counts_events
            else sum(len(sender[1]) for sender in self.senders)
        )


class Workloads:
    """Creates the objects that the loads need. Each method returns a load of about `size` requests."""

    def __init__(self, server: Server) -> None:
        self._server, self._numbers = server, itertools.count()
        self._plain, self._user = server.context(), server.context("operator", "team")
        self._nodes = [server.context(f"system:node:node-{at}", "system:nodes") for at in range(NODES)]
        call, rbac = server.call, "rbac.authorization.k8s.io"
        call("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE}})
        call("POST", f"{CORE}/serviceaccounts", {"metadata": {"name": "default"}})
        rules = [{"apiGroups": ["", "apps", "bench.test"], "resources": ["*"], "verbs": ["*"]}]
        call("POST", f"/apis/{rbac}/v1/namespaces/{NAMESPACE}/roles", {"metadata": {"name": "team"}, "rules": rules})
        subjects = [{"kind": "Group", "name": "team"}, {"kind": "ServiceAccount", "name": "default"}]
        binding = {"metadata": {"name": "team"}, "roleRef": {"kind": "Role", "name": "team"}, "subjects": subjects}
        call("POST", f"/apis/{rbac}/v1/namespaces/{NAMESPACE}/rolebindings", binding)
        call("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", _definition())
        for at in range(NODES):
            call("POST", "/api/v1/nodes", {"metadata": {"name": f"node-{at}"}})
            call("POST", _LEASES, _lease(at, 0))
        self._token = call("POST", f"{CORE}/serviceaccounts/default/token", {"spec": {}})["status"]["token"]
        eventually(lambda: self._serves(_WIDGETS), "the custom resource")

    def _serves(self, path: str) -> bool:
        try:
            return bool(self._server.call("GET", path))
        except OSError:
            return False

    def _spread(self, requests: Iterable[bytes], context: ssl.SSLContext | None = None) -> Load:
        prepared = list(requests)
        return Load([(context or self._user, prepared[at::CONNECTIONS]) for at in range(CONNECTIONS)])

    def _name(self) -> str:
        return f"object-{next(self._numbers)}"

    def seed(self) -> Load:
        creates = [request("POST", f"{CORE}/pods", _pod(f"a-{at}", at), token=ADMIN) for at in range(LISTED)]
        creates += [request("POST", f"{CORE}/configmaps", _config_map(f"a-{at}"), token=ADMIN) for at in range(LISTED)]
        return self._spread(creates, self._plain)

    def get(self, size: int) -> Load:
        return self._spread(request("GET", f"{CORE}/configmaps/a-{at % LISTED}") for at in range(size))

    def list_objects(self, size: int) -> Load:
        return self._spread([request("GET", f"{CORE}/configmaps?limit={LISTED}")] * size)

    def table(self, size: int) -> Load:
        return self._spread([request("GET", f"{CORE}/pods?limit={LISTED}", accept=_TABLE)] * size)

    def create_config_map(self, size: int) -> Load:
        return self._spread(request("POST", f"{CORE}/configmaps", _config_map(self._name())) for _ in range(size))

    def create_pod(self, size: int) -> Load:
        return self._spread(request("POST", f"{CORE}/pods", _pod(self._name())) for _ in range(size))

    def patch_status(self, size: int) -> Load:
        """Each node patches the status of its own Pods."""
        return Load([(node, self._statuses(at, size // NODES)) for at, node in enumerate(self._nodes)])

    def _statuses(self, node: int, size: int) -> list[bytes]:
        names = itertools.islice(itertools.cycle(range(node, LISTED, NODES)), size)
        kind = "application/strategic-merge-patch+json"
        return [request("PATCH", f"{CORE}/pods/a-{at}/status", _status(next(self._numbers)), kind=kind) for at in names]

    def apply(self, size: int) -> Load:
        path, kind = f"/apis/apps/v1/namespaces/{NAMESPACE}/deployments", "application/apply-patch+yaml"
        bodies = (_deployment(f"web-{at % (4 * CONNECTIONS)}", next(self._numbers)) for at in range(size))
        return self._spread(
            request("PATCH", f"{path}/{body['metadata']['name']}?fieldManager=bench", body, kind=kind)
            for body in bodies
        )

    def create_custom(self, size: int) -> Load:
        return self._spread(request("POST", _WIDGETS, _widget(self._name())) for _ in range(size))

    def _watches(self, path: str, number: int, events: int) -> list[tuple[ssl.SSLContext, bytes, int]]:
        version = self._server.call("GET", f"{path}?limit=1")["metadata"]["resourceVersion"]
        return [(self._user, request("GET", f"{path}?watch=true&resourceVersion={version}"), events)] * number

    def fan_out(self, size: int) -> Load:
        """200 watchers receive `size` events in total."""
        watchers = self._watches(f"{CORE}/configmaps", 200, size // 200)
        return Load(self.create_config_map(size // 200).senders[:CONNECTIONS], watchers, counts_events=True)

    def production(self, size: int) -> Load:
        """Four tenths reads by a ServiceAccount, three heartbeats, two status patches, one new Pods; 20 watchers."""
        tenth = size // 10 // NODES
        senders = []
        for at, context in enumerate(self._nodes):
            beats = [self._heartbeat(at) for _ in range(3 * tenth)]
            reads = [request("GET", f"{CORE}/configmaps/a-{n % LISTED}", token=self._token) for n in range(4 * tenth)]
            pods = [envelope(_pod(self._name())) for _ in range(tenth)]
            creates = [request("POST", f"{CORE}/pods", obj, token=self._token, **_GO_CLIENT) for obj in pods]
            senders += [(context, beats), (context, self._statuses(at, 2 * tenth))]
            senders += [(self._plain, reads), (self._plain, creates)]
        return Load(senders, self._watches(f"{CORE}/pods", 20, 3 * tenth * NODES))

    def _heartbeat(self, node: int) -> bytes:
        renewed = {"spec": _lease(node, next(self._numbers))["spec"]}
        return request("PATCH", f"{_LEASES}/node-{node}", renewed, kind="application/merge-patch+json")


ROWS: dict[str, tuple[Callable[[Workloads, int], Load], int]] = {
    "GET": (Workloads.get, 12_000),
    "LIST of 500": (Workloads.list_objects, 320),
    "table of 500 Pods": (Workloads.table, 96),
    "patch a Pod's status": (Workloads.patch_status, 800),
    "create a ConfigMap": (Workloads.create_config_map, 1600),
    "create a Pod": (Workloads.create_pod, 800),
    "apply a Deployment": (Workloads.apply, 480),
    "create a custom resource with CEL rules": (Workloads.create_custom, 1200),
    "watch, 200 watchers": (Workloads.fan_out, 80_000),
}
"""Each load, with a size that takes about a second of CPU."""
AUDITED_ROWS = {"production mix": (Workloads.production, 2400)}


def _config_map(name: str) -> dict[str, Any]:
    return {**config_map(name, 0), "metadata": {"name": name}}


def _pod(name: str, node: int | None = None) -> dict[str, Any]:
    """Return a Pod whose spec and containers differ from those of every other name, so that no cache can help."""
    result = pod(name)
    spec = result["spec"]
    spec["volumes"] = [{"name": "cache", "emptyDir": {}}, {"name": "settings", "configMap": {"name": name}}]
    for container in spec["containers"]:
        container["image"] = f"hanse.local/web:{name}"
        container["livenessProbe"] = {"tcpSocket": {"port": 8080}}
        container["volumeMounts"] = [{"name": volume, "mountPath": f"/{volume}"} for volume in ("cache", "settings")]
    spec["containers"][1]["ports"] = [{"name": "metrics", "containerPort": 9090}]
    if node is not None:
        spec["nodeName"] = f"node-{node % NODES}"
    return result


def _status(number: int) -> dict[str, Any]:
    at = "2026-01-01T00:00:00Z"
    conditions = [
        {"type": condition, "status": "True", "lastTransitionTime": at} for condition in ("Ready", "ContainersReady")
    ]
    state = {"image": "hanse.local/web:1", "imageID": "", "ready": True, "state": {"running": {"startedAt": at}}}
    containers = [{"name": name, "restartCount": number, **state} for name in ("first", "second")]
    return {"status": {"phase": "Running", "conditions": conditions, "containerStatuses": containers}}


def _deployment(name: str, number: int) -> dict[str, Any]:
    metadata = {"labels": {"app": name}, "annotations": {"run": str(number)}}
    template = {"metadata": metadata, "spec": _pod(f"{name}-{number}")["spec"]}
    spec = {"replicas": 3, "selector": {"matchLabels": {"app": name}}, "template": template}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}


def _lease(node: int, number: int) -> dict[str, Any]:
    spec = {"holderIdentity": f"node-{node}", "renewTime": f"2026-01-01T00:00:00.{number % 10**6:06d}Z"}
    return {"metadata": {"name": f"node-{node}"}, "spec": spec}


def _definition() -> dict[str, Any]:
    number, text = {"type": "integer"}, {"type": "string", "maxLength": 100}
    port = {"type": "object", "required": ["name"], "properties": {"name": text, "port": number}}
    fields = dict.fromkeys(("minimum", "replicas", "maximum"), number)
    fields |= {"image": text, "ports": {"type": "array", "maxItems": 16, "items": port}}
    spec = {"type": "object", "properties": fields, "x-kubernetes-validations": _RULES}
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}
    return {
        "metadata": {"name": "widgets.bench.test"},
        "spec": {
            "group": "bench.test",
            "scope": "Namespaced",
            "names": {"plural": "widgets", "kind": "Widget"},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        },
    }


def _widget(name: str) -> dict[str, Any]:
    ports = [{"name": f"port-{at}", "port": 8000 + at} for at in range(4)]
    spec = {"minimum": 1, "replicas": 3, "maximum": 5, "image": f"hanse.local/web:{name}", "ports": ports}
    return {"apiVersion": "bench.test/v1", "kind": "Widget", "metadata": {"name": name}, "spec": spec}
