"""The release is self-contained, so the cluster works on Debian 11, 12 and 13."""

import json

import pytest

from tests.machines.cdi_plugin import RESOURCE, SPECIFICATION, cdi_plugin
from tests.machines.conftest import WEB, run
from tests.machines.existing.story import MASTER, MINIMAL, OLD
from tests.machines.existing_hosts import OTHER
from tests.waiting import eventually

MAPPED_FILES = r"""
for process in /proc/[0-9]*; do
    case $(readlink $process/exe) in /opt/hanse/*)
        echo "process $(cat $process/comm)"
        sed -n 's|^[^ ]* ..x. [^/]*\(/.*\)|file \1|p' $process/maps;;
    esac
done | sort -u
"""


def test_cluster_passes_verify_and_reports_its_components(person, kubectl):
    nodes = json.loads(kubectl("get", "nodes", "-o", "json"))["items"]
    versions = [node["status"]["nodeInfo"]["osImage"].split()[2] for node in nodes]
    assert versions == ["12", "11", "13"]

    verified = person.provision("verify", OTHER)
    assert verified.code == 0, verified.err + verified.out

    def monitored_status():
        output = person.provision("status", OTHER).out
        return "Prometheus targets are up" in output and output

    status = eventually(monitored_status, "Prometheus has scraped all targets", timeout=120)
    assert "containerd 2." in status
    assert "Python 3.13." in status


def test_ingress_is_served_by_every_host(hosts, kubectl):
    kubectl("create", "deployment", "web", f"--image={WEB}")
    kubectl("expose", "deployment", "web", "--port=80")
    kubectl("create", "ingress", "web", "--rule=web.test/*=web:80")

    for host in hosts.spec.hosts:
        request = ["curl", "-s", "--max-time", "3", "-H", "Host: web.test", f"http://{host.address}/"]
        eventually(lambda request=request: "hello from web-" in run(request).out, f"{host.name} serves the Ingress")


def test_no_service_maps_a_library_of_the_host(hosts, kubectl):
    lines = {line for number in (MASTER, OLD, MINIMAL) for line in hosts.sh(number, MAPPED_FILES).splitlines()}

    services = {"containerd", "etcd", "haproxy", "kube-apiserver", "kube-proxy", "kubelet", "prometheus"}
    assert {f"process {name}" for name in services} <= lines
    assert any(line.endswith("/libnftables.so.1") for line in lines)
    assert [line for line in lines if line.startswith("file ") and not line.startswith("file /opt/hanse/")] == []


def test_pod_runs_with_strict_groups_and_a_recursively_read_only_mount(kubectl):
    container = {
        "name": "web",
        "image": WEB,
        "volumeMounts": [{"name": "run", "mountPath": "/host", "readOnly": True, "recursiveReadOnly": "Enabled"}],
    }
    spec = {
        "containers": [container],
        "volumes": [{"name": "run", "hostPath": {"path": "/run"}}],
        "securityContext": {"supplementalGroups": [4000], "supplementalGroupsPolicy": "Strict"},
    }
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "strict"}, "spec": spec}
    with pytest.raises(AssertionError, match='violates PodSecurity "baseline'):
        kubectl("create", "-f", "-", stdin=json.dumps(pod))
    kubectl("label", "namespace", "default", "pod-security.kubernetes.io/enforce=privileged")
    kubectl("create", "-f", "-", stdin=json.dumps(pod))
    kubectl("wait", "--for=condition=Ready", "pod/strict", "--timeout=120s")

    assert kubectl("exec", "strict", "--", "id", "-G").split() == ["0", "4000"]
    mounts = [line.split() for line in kubectl("exec", "strict", "--", "cat", "/proc/mounts").splitlines()]
    options = [mount[3].split(",")[0] for mount in mounts if mount[1].startswith("/host")]
    assert len(options) > 1
    assert set(options) == {"ro"}


def test_pod_gets_a_cdi_device_from_a_device_plugin(hosts, kubectl):
    hosts.sh(MINIMAL, f"mkdir -p /run/cdi; echo '{json.dumps(SPECIFICATION)}' > /run/cdi/card.json")
    container = {"name": "web", "image": WEB, "resources": {"limits": {RESOURCE: "1"}}}
    spec = {"containers": [container]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "card"}, "spec": spec}

    with cdi_plugin(hosts.root(MINIMAL) / "var/lib/kubelet/device-plugins"):
        kubectl("create", "-f", "-", stdin=json.dumps(pod))
        kubectl("wait", "--for=condition=Ready", "pod/card", "--timeout=120s")

    assert kubectl("exec", "card", "--", "sh", "-c", "test -c /dev/card0 && echo $CARD").strip() == "from-cdi"
