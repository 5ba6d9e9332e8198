"""Check the recording rules that standard dashboards use, and the queries of Hanse's dashboards."""

import json
import pathlib
import subprocess
from collections.abc import Iterator
from typing import Any

import yaml

import playbooks
from cluster.cli_support.grafana import render
from tests.integration.prometheus_programs import promtool as promtool
from tests.unit.playbooks.monitoring_templates import WRITES, rendered

RECORDS = pathlib.Path(playbooks.__path__[0]) / "roles" / "monitoring" / "files" / "records.yml"
STATE = 'job="kube-state-metrics",namespace="a"'
CADVISOR = 'job="kubelet",metrics_path="/metrics/cadvisor",namespace="a",pod="web-1-x",container="c",image="i"'
REQUESTS = "apiserver_request_sli_duration_seconds"
GIVEN = {
    # A Deployment's Pod that was rescheduled, a Pod without an owner, and a terminated Pod.
    f'kube_pod_info{{{STATE},pod="web-1-x",node="n1"}}': "1x20",
    f'kube_pod_owner{{{STATE},pod="web-1-x",owner_kind="ReplicaSet",owner_name="web-1"}}': "1x20",
    f'kube_replicaset_owner{{{STATE},replicaset="web-1",owner_kind="Deployment",owner_name="web"}}': "1x20",
    f'kube_pod_owner{{{STATE},pod="alone"}}': "1x20",
    f'kube_pod_owner{{{STATE},pod="db-0",owner_kind="Database",owner_name="db"}}': "1x20",
    f'kube_pod_status_phase{{{STATE},pod="web-1-x",phase="Running"}}': "1x20",
    f'kube_pod_status_phase{{{STATE},pod="done",phase="Running"}}': "0x20",
    f'kube_pod_container_resource_requests{{{STATE},pod="web-1-x",container="c",resource="cpu"}}': "0.5x20",
    f'kube_pod_container_resource_requests{{{STATE},pod="done",container="c",resource="cpu"}}': "4x20",
    f'container_cpu_usage_seconds_total{{{CADVISOR},cpu="total"}}': "0+15x20",
    f"container_memory_rss{{{CADVISOR}}}": "7x20",
    # 60 reads per minute of which 6 are slow, and 30 writes of which 3 fail.
    f'{REQUESTS}_count{{job="apiserver",verb="LIST",scope="namespace"}}': "0+60x20",
    f'{REQUESTS}_bucket{{job="apiserver",verb="LIST",scope="namespace",le="5"}}': "0+54x20",
    f'{REQUESTS}_count{{job="apiserver",verb="POST",scope="resource"}}': "0+30x20",
    f'{REQUESTS}_bucket{{job="apiserver",verb="POST",scope="resource",le="1"}}': "0+30x20",
    'apiserver_request_total{job="apiserver",verb="POST",code="500"}': "0+3x20",
    'node_cpu_seconds_total{job="node-exporter",instance="n1",cpu="0",mode="idle"}': "0+45x20",
    'node_cpu_seconds_total{job="node-exporter",instance="n1",cpu="1",mode="idle"}': "0+15x20",
}
OWNERS = "namespace_workload_pod:kube_pod_owner:relabel"
EXPECTED = {
    f'{OWNERS}{{workload_type="deployment"}}': ({"pod": "web-1-x", "workload": "web"}, 1),
    f'{OWNERS}{{workload_type="barepod"}}': ({"pod": "alone", "workload": "alone"}, 1),
    f'{OWNERS}{{workload_type="Database"}}': ({"pod": "db-0", "workload": "db"}, 1),
    "namespace_cpu:kube_pod_container_resource_requests:sum": ({}, 0.5),
    "node_namespace_pod_container:container_cpu_usage_seconds_total:sum_rate5m": (
        {"pod": "web-1-x", "container": "c", "node": "n1"},
        0.25,
    ),
    "sum by (namespace, node) (node_namespace_pod_container:container_memory_rss)": ({"node": "n1"}, 7),
    'apiserver_request:availability30d{verb="read"}': ({}, 0.9),
    'apiserver_request:availability30d{verb="write"}': ({}, 0.9),
    'apiserver_request:availability30d{verb="all"}': ({}, 0.9),
    "instance:node_cpu_utilisation:rate5m": ({"instance": "n1"}, 0.5),
}


def samples() -> Iterator[dict[str, Any]]:
    for query, (labels, value) in EXPECTED.items():
        rounded = f"round(sum by (namespace, workload, pod, container, node, instance) ({query}), 0.001)"
        shown = {**({} if query.startswith(("apiserver", "instance")) else {"namespace": "a"}), **labels}
        reported = "{" + ",".join(f'{key}="{text}"' for key, text in shown.items()) + "}"
        yield {"expr": rounded, "eval_time": "15m", "exp_samples": [{"labels": reported, "value": value}]}


def test_recording_rules_produce_the_expected_values(promtool: str, tmp_path: pathlib.Path) -> None:
    series = [{"series": name, "values": values} for name, values in GIVEN.items()]
    test = {"interval": "1m", "input_series": series, "promql_expr_test": list(samples())}
    file = tmp_path / "tests.yml"
    file.write_text(yaml.safe_dump({"rule_files": [str(RECORDS)], "evaluation_interval": "1m", "tests": [test]}))
    done = subprocess.run([promtool, "test", "rules", str(file)], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_dashboard_queries_are_valid_promql(promtool: str, tmp_path: pathlib.Path) -> None:
    requested = [
        target["expr"].replace("$__rate_interval", "5m")
        for name in render.FEDERATION_DASHBOARDS
        for panel in render.dashboard(name)["panels"]
        for target in panel["targets"]
    ]
    rules = [{"record": f"asked:{number}", "expr": query} for number, query in enumerate(requested)]
    file = tmp_path / "dashboards.yml"
    file.write_text(yaml.safe_dump({"groups": [{"name": "dashboards", "rules": rules}]}))
    done = subprocess.run([promtool, "check", "rules", str(file)], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_generated_prometheus_configuration_is_valid(promtool: str, tmp_path: pathlib.Path) -> None:
    file = tmp_path / "prometheus.yml"
    written = rendered("monitoring", "prometheus.yml.j2")
    file.write_text(written.replace(json.dumps(WRITES), '"http://192.0.2.9:8086/write"'))
    argv = [promtool, "check", "config", "--syntax-only", str(file)]
    done = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
