"""Benchmark the CPU time of a pass of the evaluator with 2,000 Pods, in copies of one real application."""

import asyncio
import re
import statistics
import time
from collections.abc import Iterator, Mapping

import orjson

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.controller_manager.problems.evaluate import CHECKS, evaluate, kinds_of
from cluster.controller_manager.problems.observed import Kind, Listed, Observed, Selection
from cluster.machinery.objects import Object, copy_object, name_of
from cluster.machinery.status_errors import NotFound
from cluster.notifications import tracking
from cluster.notifications.reporter import PASS_SECONDS
from cluster.single_process import control_plane
from tests.bench.figures import Figures
from tests.outages.applications import pod_spec
from tests.waiting import until

APPLICATIONS, REPLICAS, NODES, PASSES = 500, 4, 20, 30
_INGRESS_EVERY = 5
_NAMESPACE = "sample"
_UID = re.compile(rb'"uid":"[0-9a-f]{8}')


def measure(figures: Figures) -> None:
    sample = asyncio.run(_sample())
    objects = {kind: list(_multiplied(each)) for kind, each in sample.items()}
    pods = APPLICATIONS * REPLICAS
    idle = _pass_seconds(objects)
    figures.add(f"problems, a pass with {pods} healthy Pods", 1000 * idle, "cpu-ms")
    figures.add(f"problems, {pods} healthy Pods", 100 * idle / PASS_SECONDS, "% of a core")
    for condition in objects[resources.NODES][0]["status"]["conditions"]:
        condition["status"] = "Unknown"
    figures.add(
        f"problems, a pass with {pods // NODES} of them on a dead node", 1000 * _pass_seconds(objects), "cpu-ms"
    )


async def _sample() -> dict[Kind, list[Object]]:
    """Return all that the checks read in a cluster with one application, which has been updated twice."""
    settings = control_plane.Settings(secure_port=0, hollow_nodes=NODES)
    async with (
        control_plane.running(settings, with_parts=True) as plane,
        ApiClient.from_kubeconfig(plane.kubeconfig) as client,
    ):
        await client.create(resources.NAMESPACES, {"metadata": {"name": _NAMESPACE}})
        for tag in ("1", "2", "3"):
            for resource, fields in _application(tag).items():
                head = {"apiVersion": resource.api_version, "kind": resource.kind}
                obj = {**head, "metadata": {"name": "app", "namespace": _NAMESPACE}, **fields}
                await client.apply(resource, obj, field_manager="bench")
            await until(lambda: _is_rolled_out(client))
        return {kind: await _listed(client, kind) for kind in kinds_of(CHECKS)}


def _application(tag: str) -> dict[resources.Resource, Object]:
    labels, backend = {"app": "app"}, {"service": {"name": "app", "port": {"number": 80}}}
    template = {"metadata": {"labels": labels}, "spec": pod_spec(tag)}
    rule = {
        "host": f"{_NAMESPACE}.example.com",
        "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]},
    }
    return {
        resources.DEPLOYMENTS: {
            "spec": {"replicas": REPLICAS, "selector": {"matchLabels": labels}, "template": template}
        },
        resources.SERVICES: {"spec": {"selector": labels, "ports": [{"port": 80}]}},
        resources.named("ingresses.networking.k8s.io"): {"spec": {"ingressClassName": "hanse", "rules": [rule]}},
    }


async def _is_rolled_out(client: ApiClient) -> bool:
    deployment = await client.get(resources.DEPLOYMENTS, "app", namespace=_NAMESPACE)
    status, pods = deployment["status"], (await client.list(resources.PODS))["items"]
    is_current = status.get("observedGeneration") == deployment["metadata"]["generation"]
    return is_current and status.get("updatedReplicas") == status.get("readyReplicas") == len(pods) == REPLICAS


async def _listed(client: ApiClient, kind: Kind) -> list[Object]:
    resource, namespace, selector, *_ = kind if isinstance(kind, Selection) else Selection(kind)
    try:
        page = await client.list(resource, namespace=namespace, field_selector=selector)
    except NotFound:  # a custom resource that is not installed
        return []
    return [{"apiVersion": resource.api_version, "kind": resource.kind, **each} for each in page["items"]]


def _multiplied(objects: list[Object]) -> Iterator[Object]:
    for position, obj in enumerate(objects):
        if _NAMESPACE not in (name_of(obj), obj["metadata"].get("namespace")):
            yield copy_object(obj)
            continue
        for number in range(0, APPLICATIONS, _INGRESS_EVERY if obj["kind"] == "Ingress" else 1):
            text = orjson.dumps(obj).replace(_NAMESPACE.encode(), b"app-%d" % number)
            copy = orjson.loads(_UID.sub(rb"\g<0>-%d" % number, text))
            if copy["kind"] == "Pod":
                copy["spec"]["nodeName"] = f"node-{(number * REPLICAS + position) % NODES + 1}"
            elif copy["kind"] == "Ingress":
                copy["status"] = {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}
            yield copy


def _pass_seconds(objects: Mapping[Kind, list[Object]]) -> float:
    listed, seconds = {kind: Listed(each) for kind, each in objects.items()}, []
    tracked: tracking.Tracked = {}
    for _ in range(PASSES):
        now, began = utc_now(), time.thread_time()
        findings = evaluate(Observed("bench", now, listed))
        tracked = tracking.advance(tracked, findings, now.timestamp())
        seconds.append(time.thread_time() - began)
        if findings.unchecked:
            raise SystemExit(f"these checks did not run: {findings.unchecked}")
    return statistics.median(seconds)
