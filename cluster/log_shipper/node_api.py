"""
The log shipper's API client, which lists this node's Pods and creates Events. Blocking.

It uses the standard library, because the usual client needs more memory than the rest of this process.
"""

import http.client
import logging
import os
import socket
import time
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlsplit

import orjson

from cluster.clock import monotonic, utc_now
from cluster.log_shipper.record import LABELS, Source
from cluster.machinery.kubeconfig.client_config import ClientConfig, load_kubeconfig
from cluster.machinery.kubeconfig.documents import KubeconfigError
from cluster.net.server_verification import verifying_context

log = logging.getLogger(__name__)

TIMEOUT = 5.0
LIST_INTERVAL = 2.0
"""Minimum seconds between Pod lists."""
WAIT_FOR_POD = 10.0
"""Seconds that lines wait for their Pod's metadata while the API is unreachable."""
REPORT_INTERVAL = 60.0
MULTILINE_ANNOTATION = "logs.hanse.io/message-begins"
"""Pod annotation with an RE2 pattern that matches the first line of a multiline message."""


class NodeApi:
    """API access for one node. No method raises, so that logs are shipped even without an API."""

    def __init__(self, kubeconfig: Path, cluster: str, node: str) -> None:
        self._kubeconfig, self._cluster, self._node = kubeconfig, cluster, node
        self._pods: dict[str, tuple[Source, str]] = {}
        """Pod UID -> (metadata shared by its containers, multiline pattern)."""
        self._images: dict[tuple[str, str], str] = {}
        self._listed_at = 0.0
        self._waiting: dict[str, float] = {}
        self._server = 0
        self._next_report: dict[str, float] = {}
        """Event reason -> earliest time of the next report. The empty reason throttles API error logs."""

    def describe(self, name: str, now: float) -> tuple[Source, str] | None:
        """Return the source and pattern of a log (`NAMESPACE_NAME_UID/CONTAINER/N`), or None to retry soon."""
        folder, container, _ = name.split("/")
        namespace, pod, uid = folder.split("_")
        listed = True
        if uid not in self._pods:
            since = self._waiting.setdefault(uid, now)
            if now - self._listed_at < LIST_INTERVAL:
                return None
            self._listed_at = now
            listed = self._list()
            if not listed and now - since < WAIT_FOR_POD:
                return None
        self._waiting.pop(uid, None)
        bare = Source(cluster=self._cluster, node=self._node, namespace=namespace, pod=pod, uid=uid)
        common, pattern = self._pods.get(uid, (bare, ""))
        image = self._images.get((uid, container), "")
        return (
            Source(
                cluster=self._cluster,
                node=self._node,
                namespace=namespace,
                pod=pod,
                uid=uid,
                container=container,
                image=image,
                labels=common.labels,
            ),
            pattern,
        )

    def _list(self) -> bool:
        selector = quote(f"spec.nodeName={self._node}")
        reported = self._call("GET", f"/api/v1/pods?fieldSelector={selector}&resourceVersion=0")
        if reported is None:
            return False
        self._pods, self._images = {}, {}
        for pod in reported.get("items") or ():
            metadata, spec = pod["metadata"], pod.get("spec") or {}
            # A static Pod's log directory is named after its manifest hash.
            annotations = metadata.get("annotations") or {}
            uid = annotations.get("kubernetes.io/config.mirror") or metadata["uid"]
            labels = tuple(sorted((k, v) for k, v in (metadata.get("labels") or {}).items() if k in LABELS))
            self._pods[uid] = Source(cluster="", node="", labels=labels), annotations.get(MULTILINE_ANNOTATION, "")
            for container in (*(spec.get("initContainers") or ()), *(spec.get("containers") or ())):
                self._images[uid, container["name"]] = container.get("image", "")
        return True

    def record_event(self, reason: str, message: str) -> None:
        """Record a Warning Event on this Node, at most once per minute and reason."""
        if monotonic() < self._next_report.get(reason, 0.0):
            return
        self._next_report[reason] = monotonic() + REPORT_INTERVAL
        now = utc_now().strftime("%Y-%m-%dT%H:%M:%SZ")
        event = {
            "apiVersion": "v1",
            "kind": "Event",
            "metadata": {"name": f"{self._node}.{time.time_ns():x}", "namespace": "default"},
            "involvedObject": {"kind": "Node", "apiVersion": "v1", "name": self._node, "uid": self._node},
            "reason": reason,
            "message": message[:1024],
            "type": "Warning",
            "source": {"component": "log-shipper", "host": self._node},
            "reportingComponent": "log-shipper",
            "reportingInstance": self._node,
            "firstTimestamp": now,
            "lastTimestamp": now,
            "count": 1,
        }
        self._call("POST", "/api/v1/namespaces/default/events", event)

    def _call(self, method: str, path: str, body: Any = None) -> dict[str, Any] | None:
        """Send a request to each apiserver in turn. Log the error and return None if all fail."""
        try:
            config = load_kubeconfig(self._kubeconfig)
        except KubeconfigError as error:
            log.warning("cannot load the kubeconfig: %s", error)
            return None
        failure = ""
        for _ in config.servers:
            server = config.servers[self._server % len(config.servers)]
            try:
                status, response = _request(config, server, method, path, body)
                reported: dict[str, Any] = orjson.loads(response) if status < 300 else {}
            except (OSError, http.client.HTTPException, ValueError) as error:
                failure = f"{server}: {error}"
            else:
                if status < 300:
                    return reported
                failure = f"{server}: {status} {response[:300].decode(errors='replace')}"
            self._server += 1
        if monotonic() >= self._next_report.get("", 0.0):
            self._next_report[""] = monotonic() + REPORT_INTERVAL
            log.warning("API request %s %s failed: %s", method, path.partition("?")[0], failure)
        return None


def _request(config: ClientConfig, server: str, method: str, path: str, body: Any) -> tuple[int, bytes]:
    """Send one request and return its status and body. Raises OSError or HTTPException."""
    parts = urlsplit(server)
    context = verifying_context(cafile=config.ca_file, cadata=config.ca_data)
    if config.cert_file is not None:
        context.load_cert_chain(config.cert_file, config.key_file)
    connection = http.client.HTTPSConnection(parts.hostname or "", parts.port or 443, timeout=TIMEOUT, context=context)
    headers = {"Accept": "application/json", "Content-Type": "application/json", "User-Agent": "log-shipper"}
    if config.token:
        headers["Authorization"] = f"Bearer {config.token}"
    try:
        connection.request(method, path, None if body is None else orjson.dumps(body), headers)
        response = connection.getresponse()
        return response.status, response.read()
    finally:
        connection.close()


def node_name() -> str:
    return os.environ.get("NODE_NAME") or socket.gethostname().lower()
