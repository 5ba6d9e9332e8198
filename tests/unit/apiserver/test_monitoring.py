"""Tests Prometheus service discovery and the queries for autoscaler metrics."""

import json
from typing import Any

import pytest

from cluster.apiserver.monitoring.queries import external_query, is_metric, object_query
from cluster.apiserver.monitoring.targets import node_targets, pod_targets
from cluster.machinery.labels import Selector
from cluster.machinery.status_errors import BadRequest, InternalError


def test_node_targets_use_http_sd_format_and_omit_nodes_without_an_address() -> None:
    addresses = {"a": ("192.0.2.1", 10250), "b": ("fd00::2", 10251)}

    def address_of(name: str) -> tuple[str, int]:
        if name not in addresses:
            raise InternalError("no preferred addresses found")
        return addresses[name]

    reported = json.loads(node_targets([{"metadata": {"name": name}} for name in "abc"], address_of))
    assert reported == [
        {"targets": ["192.0.2.1:10250"], "labels": {"instance": "a", "node": "a"}},
        {"targets": ["[fd00::2]:10251"], "labels": {"instance": "b", "node": "b"}},
    ]


def pod(name: str, annotations: dict[str, str], ports: list[int], **status: str) -> dict[str, Any]:
    prefixed = {f"prometheus.io/{key}": value for key, value in annotations.items()}
    return {
        "metadata": {"namespace": "a", "name": name, "annotations": prefixed},
        "spec": {"nodeName": "n1", "containers": [{"ports": [{"containerPort": port} for port in ports]}]},
        "status": {"phase": "Running", "podIP": "10.244.1.2", **status},
    }


def test_pod_targets_follow_the_scrape_annotations() -> None:
    requested = {"scrape": "true"}
    reported = json.loads(
        pod_targets(
            [
                pod("plain", requested, [8080, 9090]),
                pod("told", {**requested, "port": "9102", "path": "/m", "scheme": "https"}, []),
                pod("silent", {}, [8080]),
                pod("without-port", requested, []),
                pod("strange-port", {**requested, "port": "80/../"}, []),
                pod("no-port-at-all", {**requested, "port": "²"}, []),
                pod("done", requested, [8080], phase="Succeeded"),
                pod("young", requested, [8080], podIP=""),
            ]
        )
    )
    assert [(group["targets"], group["labels"]["pod"]) for group in reported] == [
        (["10.244.1.2:8080"], "plain"),
        (["10.244.1.2:9102"], "told"),
    ]
    assert (reported[1]["labels"]["__metrics_path__"], reported[1]["labels"]["__scheme__"]) == ("/m", "https")


def test_metric_matches_a_series_or_a_counter_rate() -> None:
    where = 'namespace="a",pod!=""'
    assert object_query("jobs", "pod", "a", "*", Selector()).split(" or ") == [
        f'sum by (pod) ({{__name__="jobs",{where}}})',
        f'sum by (pod) (rate({{__name__="jobs_total",{where}}}[2m]))',
        f'sum by (pod) (rate({{__name__="jobs_seconds_total",{where}}}[2m]))',
    ]
    selected = Selector.parse("code in (a.b,c),!x,y!=1")
    [query] = object_query("n_total", "service", "a", "web", selected).split(" or ")
    assert query == (
        'sum by (service) (rate({__name__="n_total",namespace="a",code=~"a\\\\.b|c",x="",y!~"1",service="web"}[2m]))'
    )
    assert object_query("jobs", "namespace", "a", "a", Selector()).startswith('sum by (namespace) ({__name__="jobs",')


def test_external_metrics_exclude_other_namespaces() -> None:
    assert external_query("q_total", "a-b", Selector()) == 'rate({__name__="q_total",namespace=~"a\\\\-b|"}[2m])'
    requested = external_query("q_total", "a", Selector.parse("namespace=b"))
    assert 'namespace=~"a|",namespace=~"b"' in requested, "both matchers apply, so nothing matches"


@pytest.mark.parametrize("selector", ["a.b/c=1", "a>1"])
def test_selectors_unsupported_by_prometheus_are_rejected(selector: str) -> None:
    with pytest.raises(BadRequest):
        external_query("q", "a", Selector.parse(selector))


def test_only_valid_metric_names_are_queried() -> None:
    assert is_metric("http_requests:rate5m")
    assert not any(is_metric(name) for name in ("", "a b", 'a"}', "1a", "a-b"))
