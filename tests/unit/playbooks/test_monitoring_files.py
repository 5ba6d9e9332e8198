"""The Prometheus configuration and the units of the monitoring services."""

import json
from typing import Any

import pytest
import yaml

from tests.unit.playbooks.monitoring_templates import PLACE, rendered, variables


def scraped() -> list[dict[str, Any]]:
    return list(yaml.safe_load(rendered("monitoring", "prometheus.yml.j2"))["scrape_configs"])


def test_one_master_runs_prometheus_and_every_node_exports_metrics() -> None:
    shared, hosts = variables(monitored=True)
    assert [name for name, host in hosts.items() if host["monitors"]] == ["prod-1"]
    assert all(host["measured"] for host in hosts.values())
    assert shared["hanse_cluster"]["monitoring"]["url"] == "https://10.89.4.11:10252"
    shared, hosts = variables(monitored=False)
    assert not any(host["monitors"] or host["measured"] for host in hosts.values())
    assert shared["hanse_cluster"]["monitoring"] == {}


def test_every_target_is_scraped_over_tls_with_the_job_names_of_stock_dashboards() -> None:
    jobs = scraped()
    own = {"ca_file": "ca.crt", "cert_file": "prometheus.crt", "key_file": "prometheus.key"}
    [pods] = [job for job in jobs if job["job_name"] == "kubernetes-pods"]
    assert pods["tls_config"] == {"insecure_skip_verify": True}, "Pods must not receive Prometheus' client certificate"
    for job in jobs:
        if job is pods:
            continue
        assert job["scheme"] == "https"
        assert job["tls_config"] == {key: f"/etc/kubernetes/pki/{name}" for key, name in own.items()}
        labels = [rule.get("target_label") for rule in job.get("relabel_configs", ())]
        assert "cluster" in labels or job["static_configs"][0]["labels"]["cluster"] == "prod"
    assert len({job["job_name"] for job in jobs}) == len(jobs)
    names = {
        next((r["replacement"] for r in job.get("relabel_configs", ()) if r["target_label"] == "job"), job["job_name"])
        for job in jobs
    }
    assert names >= {
        "apiserver", "kubelet", "kube-controller-manager", "kube-scheduler", "kube-proxy", "kube-state-metrics",
        "node-exporter", "etcd", "ingress", "log-shipper",
    }  # fmt: skip


@pytest.mark.parametrize("name", ["ingress", "log-shipper"])
def test_services_of_all_nodes_follow_the_nodes_and_are_scraped_only_if_enabled(name: str) -> None:
    """Adding or removing a worker does not change the files of the master that runs Prometheus."""
    [job] = [job for job in scraped() if job["job_name"] == name]
    assert job["http_sd_configs"][0]["url"].endswith("/metrics/nodes")
    assert f"job_name: {name}\n" not in rendered("monitoring", "prometheus.yml.j2", node_services=False)


def test_alerts_and_samples_are_sent_to_the_configured_endpoints() -> None:
    config = yaml.safe_load(rendered("monitoring", "prometheus.yml.j2"))
    assert config["alerting"]["alertmanagers"] == [{"static_configs": [{"targets": ["192.0.2.9:9093"]}]}]
    login = {"username": "u", "password": 'p"@w'}
    assert config["remote_write"] == [{"url": f"http://{PLACE}", "basic_auth": login}, {"url": f"https://{PLACE}"}]


def test_masters_are_listed_in_a_service_discovery_file() -> None:
    _, hosts = variables(monitored=True)
    text = rendered("monitoring", "targets.json.j2", hosts=hosts["prod-1"]["targets"]["masters"])
    assert json.loads(text) == [{"targets": ["10.89.4.11"], "labels": {"instance": "prod-1"}}]


@pytest.mark.parametrize("unit", ["kube-controller-manager", "kube-scheduler"])
def test_metrics_bind_to_all_addresses_only_with_monitoring(unit: str) -> None:
    assert "--bind-address=0.0.0.0 " in rendered("control_plane", f"{unit}.service.j2")
    assert "--bind-address=127.0.0.1 " in rendered("control_plane", f"{unit}.service.j2", monitored=False)


def test_monitoring_only_adds_the_prometheus_url_to_the_apiserver_unit() -> None:
    line = "  --prometheus-url=https://10.89.4.11:10252 \\\n"
    on, off = (rendered("control_plane", "kube-apiserver.service.j2", monitored=reported) for reported in (True, False))
    assert line in on
    assert on.replace(line, "") == off


def test_prometheus_has_retention_and_memory_limits() -> None:
    unit = rendered("monitoring", "hanse-prometheus.service.j2")
    for word in ("--storage.tsdb.retention.time=3d ", "--storage.tsdb.retention.size=5GB ", "\nMemoryMax=1024M\n"):
        assert word in unit
    # systemd would expand a single $ as a variable
    assert "$$" in rendered("monitoring", "hanse-node-exporter.service.j2")
