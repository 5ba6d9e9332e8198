"""One cluster on Debian 11, 12 and 13. The Debian 13 host has only systemd, sshd and Debian's essential packages."""

import asyncio
import json

import pytest

from inventory.sources.nspawn import local_cluster
from provisioner.machines.base_image import DEFAULT_IMAGE, REQUIRED_PACKAGES, BaseImage
from provisioner.machines.nspawn import NspawnMachines
from provisioner.machines.subnets import choose_subnet
from provisioner.state import ClusterHome
from tests.long_runs import LONG
from tests.machines.bastion_hosts import USER, create_sudo_user, password_in, unpack_sudo_rs
from tests.machines.cdi_plugin import RESOURCE, SPECIFICATION, cdi_plugin
from tests.machines.conftest import WEB, Kubectl, run
from tests.machines.plain_hosts import Hosts
from tests.waiting import eventually

MIXED = "mixed"
IMAGES = (
    BaseImage("trixie", REQUIRED_PACKAGES),
    *([DEFAULT_IMAGE] if LONG else []),  # most other tests use it
    BaseImage("bullseye", (*REQUIRED_PACKAGES, "python3")),
)
MINIMAL = 0
FILES = "find /opt /tmp /var/tmp /root /etc -xdev -not -path '*/systemd-private-*' -not -name '*-' | sort"
MAPPED_FILES = r"""
for process in /proc/[0-9]*; do
    case $(readlink $process/exe) in /opt/hanse/*)
        echo "process $(cat $process/comm)"
        sed -n 's|^[^ ]* ..x. [^/]*\(/.*\)|file \1|p' $process/maps;;
    esac
done | sort -u
"""


@pytest.fixture(scope="module")
def hosts(operator):
    home = ClusterHome(operator.home, "distributions")

    def remove():
        operator.provision("destroy", MIXED, "--purge", "--forget-unreachable")
        asyncio.run(NspawnMachines(home, "10.89.255.0/24").destroy(print))  # uses the journal, not the subnet
        home.remove()

    remove()
    subnet = choose_subnet(("10.96.0.0/16", "10.244.0.0/16"))
    spec = local_cluster("debian", len(IMAGES), subnet, str(home.ssh_key))
    try:
        for host, image in zip(spec.hosts, IMAGES, strict=True):
            machines = NspawnMachines(home, subnet, share_releases=False, image=image)
            asyncio.run(machines.create([host], print))
        created = Hosts(spec, machines, home)
        for number in range(len(IMAGES)):
            created.await_boot(number)
        yield created
    finally:
        remove()


@pytest.fixture(scope="module")
def inventory(hosts, tmp_path_factory):
    """The minimal host is reached as a user who needs a password for sudo-rs."""
    path = tmp_path_factory.mktemp("mixed") / "hosts.yaml"
    hosts.write_inventory(path, more=f"name: {MIXED}\nmonitoring: true\nnetwork: {{ingress: true}}")
    name = f"name: {hosts.spec.hosts[MINIMAL].name},"
    path.write_text(path.read_text().replace(name, f"{name} ssh: {{user: {USER}, become: true}},"))
    with password_in(path.parent) as password:
        create_sudo_user(hosts.ssh(MINIMAL), unpack_sudo_rs(path.parent), password)
        yield str(path)


@pytest.fixture(scope="module")
def original_files(hosts, inventory):
    return hosts.sh(MINIMAL, FILES)


@pytest.fixture(scope="module")
def kubectl(operator, inventory, original_files):
    """Create the cluster, and return a function that runs kubectl for it."""
    done = operator.provision("cluster", f"--inventory={inventory}", "--accept-new-host-keys", "--no-merge")
    assert done.code == 0, done.err + done.out

    return Kubectl(operator.home / "clusters" / MIXED / "kubeconfig").kubectl


def test_preflight_passes_without_python_and_leaves_nothing(operator, hosts, inventory, original_files):
    assert hosts.sh(MINIMAL, "command -v python3; command -v zstd; command -v ip; true") == ""

    done = operator.provision("preflight", f"--inventory={inventory}", "--accept-new-host-keys")

    assert done.code == 0, done.err + done.out
    assert hosts.sh(MINIMAL, FILES) == original_files


def test_cluster_passes_verify_and_reports_its_components(operator, kubectl):
    nodes = json.loads(kubectl("get", "nodes", "-o", "json"))["items"]
    versions = [node["status"]["nodeInfo"]["osImage"].split()[2] for node in nodes]
    assert versions == (["13", "12", "11"] if LONG else ["13", "11"])

    verified = operator.provision("verify", MIXED)
    assert verified.code == 0, verified.err + verified.out

    def monitored_status():
        output = operator.provision("status", MIXED).out
        return "Prometheus targets are up" in output and output

    status = eventually(monitored_status, "Prometheus has scraped all targets", timeout=120)
    assert "containerd 2." in status
    assert "Python 3.13." in status
    assert "Nothing to do" in operator.provision("cluster", MIXED, "--no-merge").out


def test_ingress_is_served_by_every_host(hosts, kubectl):
    kubectl("create", "deployment", "web", f"--image={WEB}")
    kubectl("expose", "deployment", "web", "--port=80")
    kubectl("create", "ingress", "web", "--rule=web.test/*=web:80")

    for host in hosts.spec.hosts:
        request = ["curl", "-s", "--max-time", "3", "-H", "Host: web.test", f"http://{host.address}/"]
        eventually(lambda request=request: "hello from web-" in run(request).out, f"{host.name} serves the Ingress")


def test_no_service_maps_a_library_of_the_host(hosts, kubectl):
    lines = {line for number in range(len(IMAGES)) for line in hosts.sh(number, MAPPED_FILES).splitlines()}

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
    spec = {"containers": [container], "tolerations": [{"operator": "Exists"}]}  # the host is the master
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "card"}, "spec": spec}

    with cdi_plugin(hosts.root(MINIMAL) / "var/lib/kubelet/device-plugins"):
        kubectl("create", "-f", "-", stdin=json.dumps(pod))
        kubectl("wait", "--for=condition=Ready", "pod/card", "--timeout=120s")

    assert kubectl("exec", "card", "--", "sh", "-c", "test -c /dev/card0 && echo $CARD").strip() == "from-cdi"


def test_destroy_cleans_a_host_without_python(operator, hosts, kubectl, original_files):
    done = operator.provision("destroy", MIXED, "--purge")

    assert done.code == 0, done.err + done.out
    assert hosts.sh(MINIMAL, FILES) == original_files
