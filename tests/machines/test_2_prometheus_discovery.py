"""A Prometheus that a user runs in a Pod finds its targets with `kubernetes_sd_configs` and scrapes them."""

import json
import pathlib
import urllib.parse

import pytest

from tests.machines.applications import application
from tests.waiting import eventually

MANIFESTS = pathlib.Path(__file__).with_name("prometheus_discovery.yaml").read_text()


@pytest.fixture
def prometheus(cluster):
    with application(cluster, "prometheus") as installed:
        cluster.allow_privileged_pods(installed.namespace)  # the Pod takes the program from its node
        installed.apply(MANIFESTS)
        installed.wait_for_rollout("deployment/exporter")
        installed.kubectl("wait", "pod/prometheus", "--for=condition=Ready", "--timeout=120s")
        yield installed


def ask(prometheus, path):
    proxy = f"/api/v1/namespaces/{prometheus.namespace}/pods/prometheus:9090/proxy"
    return json.loads(prometheus.kubectl("get", "--raw", f"{proxy}/api/v1/{path}"))["data"]


def wait_for_series(prometheus, query, label, expected):
    def values():
        series = ask(prometheus, f"query?query={urllib.parse.quote(query)}")["result"]
        return {entry["metric"][label] for entry in series}

    eventually(lambda: values() == set(expected), f"{query} has series for {sorted(expected)}")


def wait_for_targets(prometheus, expected):
    """Wait until the targets, as (job, Pod or instance), are the expected ones and their last scrapes succeeded."""

    def check():
        targets = {
            (target["labels"]["job"], target["labels"].get("pod", target["labels"]["instance"])): target
            for target in ask(prometheus, "targets?state=active")["activeTargets"]
        }
        print({name: target["lastError"] for name, target in targets.items() if target["health"] != "up"})
        return targets.keys() == expected and all(target["health"] == "up" for target in targets.values())

    eventually(check, f"Prometheus scrapes {sorted(expected)}", timeout=120)


def test_prometheus_discovers_and_scrapes_pods_endpoints_and_nodes(cluster, prometheus):
    nodes = {node["metadata"]["name"] for node in cluster.get("nodes")["items"]}
    apiservers = cluster.get("endpointslice", "kubernetes", "--namespace=default")
    port = apiservers["ports"][0]["port"]
    infrastructure = {
        *((job, node) for job in ("kubelets", "cadvisor") for node in nodes),
        *(("apiservers", f"{endpoint['addresses'][0]}:{port}") for endpoint in apiservers["endpoints"]),
    }
    pods = prometheus.pods("app=exporter")
    wait_for_targets(prometheus, infrastructure | {(job, pod) for job in ("pods", "endpoints") for pod in pods})

    nodes_of_pods = {pod["spec"]["nodeName"] for pod in pods.values()}
    wait_for_series(prometheus, 'example_value{job="pods"}', "node", nodes_of_pods)
    wait_for_series(prometheus, "kubelet_running_pods", "instance", nodes)
    wait_for_series(prometheus, 'apiserver_request_total{job="apiservers"}', "job", ["apiservers"])
    memory = f'container_memory_working_set_bytes{{namespace="{prometheus.namespace}", container="exporter"}} > 0'
    wait_for_series(prometheus, memory, "pod", pods)

    removed, kept = pods
    prometheus.kubectl("delete", "pod", removed)
    [added] = eventually(lambda: prometheus.pods("app=exporter").keys() - {kept}, "the Pod is replaced")
    current = {(job, pod) for job in ("pods", "endpoints") for pod in (kept, added)}
    wait_for_targets(prometheus, infrastructure | current)
    assert prometheus.log_lines("prometheus", "level=(WARN|ERROR)") == []
