"""One cluster on hosts that other software has used, and whose owners keep changing them. The tests run in order."""

import pathlib

import pytest

from provisioner.bundle.architectures import Architecture, local_architecture
from provisioner.bundle.images import Image, ImageFile, image_archive
from provisioner.machines.base_image import DEFAULT_IMAGE
from tests.machines.conftest import WEB
from tests.machines.sites import plain_site
from tests.waiting import eventually

PROXY_FOR_ALL_SERVICES = """
mkdir -p /etc/systemd/system.conf.d
printf '[Manager]\\nDefaultEnvironment=https_proxy=http://127.0.0.1:9\\n' > /etc/systemd/system.conf.d/proxy.conf
systemctl daemon-reexec
"""
MOVED_DIRECTORIES = "for name in kubelet hanse; do mkdir -p /data/$name; ln -s /data/$name /var/lib/$name; done"
OWN_CONTAINERD = """
echo ETCDCTL_ENDPOINTS=https://127.0.0.1:2379 >> /etc/environment
install /bin/true /usr/bin/containerd
mkdir -p /etc/containerd
echo '# own settings' > /etc/containerd/config.toml
echo 'own image' > /var/lib/containerd/own
"""
RESOLVED = """
mkdir -p /run/systemd/resolve
echo 'nameserver 127.0.0.2' > /run/systemd/resolve/resolv.conf
echo 'nameserver 127.0.0.53' > /etc/resolv.conf
"""
INVENTORY = {
    "hosts": [{"roles": ["control_plane", "etcd", "node"]}] * 3,
    "control_plane": {"audit": True},
    "image_archives": ["listed.tar"],
}


def write_archive(path, name, architecture=None):
    files = (
        ImageFile("bin/busybox", pathlib.Path("/bin/busybox").read_bytes(), 0o755),
        ImageFile("name", name.encode()),
    )
    image = Image(name, files, ("/bin/busybox", "sleep", "3600"), architecture=architecture or local_architecture())
    # An index need not name the platform, and containerd then imports the image on any host.
    path.write_bytes(image_archive((image,)).replace(b'"platform":', b'"withheld":'))
    return str(path)


@pytest.fixture(scope="module")
def site(operator, tmp_path_factory):
    with plain_site(operator, "pasts", 3, tmp_path_factory.mktemp("pasts"), DEFAULT_IMAGE) as site:
        for number, past in enumerate((OWN_CONTAINERD, MOVED_DIRECTORIES, RESOLVED)):
            site.hosts.sh(number, f"set -e{PROXY_FOR_ALL_SERVICES}{past}")
        write_archive(site.folder / "listed.tar", "air-gap.test/listed:1")
        site.provision(INVENTORY)
        yield site


def test_a_pod_ends_on_a_host_whose_directories_are_links(site):
    pod = site.create_pod(WEB, node="n1")
    assert site.outcome(pod) == "Running"

    site.kubectl("delete", "pod", pod, "--grace-period=1")

    eventually(lambda: "/data/kubelet/pods" not in site.hosts.sh(1, "cat /proc/mounts"), "its volumes are unmounted")


def test_pods_get_the_hosts_name_servers_after_resolved_is_turned_off(site):
    site.hosts.sh(2, "rm -r /run/systemd/resolve; echo 'nameserver 127.0.0.3' > /etc/resolv.conf")

    pod = site.create_pod(WEB, node="n2", dnsPolicy="Default")

    assert site.outcome(pod) == "Running"
    assert site.kubectl("exec", pod, "--", "cat", "/etc/resolv.conf").split() == ["nameserver", "127.0.0.3"]


def fetch(site, source, target):
    url = f"http://{site.get('pod', target)['status']['podIP']}/"
    return site.try_kubectl("exec", source, "--", "curl", "--silent", "--max-time", "2", url).code == 0


@pytest.mark.parametrize(
    "change",
    [
        "sysctl net.ipv4.conf.all.arp_ignore=2",
        "ip route add blackhole 10.244.0.0/15 table 52; ip rule add priority 5270 lookup 52",
    ],
    ids=["strict ARP", "policy routing"],
)
def test_a_new_pod_reaches_another_node_after_the_hosts_network_is_changed(site, change):
    site.hosts.sh(2, change)

    source, target = (site.create_pod(WEB, node=node) for node in ("n2", "n0"))

    assert (site.outcome(source), site.outcome(target)) == ("Running", "Running")
    eventually(lambda: fetch(site, source, target), "the Pod gets a response")


def test_services_and_logs_work_after_var_log_is_emptied(site):
    command = ["/bin/busybox", "sh", "-c", "while echo alive; do /bin/busybox sleep 1; done"]
    pod = site.create_pod(WEB, node="n2", containers=[{"name": "main", "image": WEB, "command": command}])
    assert site.outcome(pod) == "Running"

    site.hosts.sh(2, "set -e; rm -r /var/log/*; systemctl restart kube-apiserver; test -d /var/log/hanse/audit")

    eventually(lambda: "alive" in site.try_kubectl("logs", pod).out, "the Pod has a log again")


def test_pruned_images_return(site):
    before = set(site.hosts.sh(1, "ctr images list -q | grep -v ^sha256").split())

    site.hosts.sh(1, "ctr images remove --sync $(ctr images list -q)")

    released = {name for name in before if name.startswith("hanse.local/")}
    eventually(lambda: released <= set(site.hosts.sh(1, "ctr images list -q").split()), "the kubelet restores them")
    assert "n1: import listed.tar" in site.provision(INVENTORY, "--dry-run")
    site.provision(INVENTORY)
    assert site.outcome(site.create_pod("air-gap.test/listed:1", node="n1")) == "Running"


def test_the_status_names_a_firewall_that_was_added_later(site):
    wrapper = "printf '#!/bin/sh\\nexec /opt/hanse/current/bin/nft \"$@\"\\n' > /usr/sbin/nft; chmod +x /usr/sbin/nft"
    chain = "nft 'add chain inet own forward { type filter hook forward priority 0; policy drop; }'"
    site.hosts.sh(1, f"set -e; {wrapper}; nft add table inet own; {chain}")

    done = site.operator.provision("status", site.name)

    site.hosts.sh(1, "nft delete table inet own; rm /usr/sbin/nft")
    assert done.code == 1
    assert "n1: the nftables chain inet own forward drops forwarded packets" in " ".join(done.out.split())


def test_a_loaded_image_is_found_under_its_short_name(site):
    archive = write_archive(site.folder / "short.tar", "team/app:1")

    done = site.operator.provision("images", "load", site.name, archive)

    assert done.code == 0, done.err
    assert site.outcome(site.create_pod("team/app:1")) == "Running"


def test_loading_an_image_that_no_node_can_run_fails(site):
    (other,) = set(Architecture) - {local_architecture()}
    archive = write_archive(site.folder / "other.tar", "air-gap.test/other:1", other)

    done = site.operator.provision("images", "load", site.name, archive)

    assert (done.code, "no node can run air-gap.test/other:1" in done.err) == (1, True), done.err


def test_destroy_stops_at_a_service_that_keeps_running(site):
    folder = "/run/systemd/system/kubelet.service.d"
    refusal = f"mkdir {folder}; printf '[Unit]\\nRefuseManualStop=yes\\n' > {folder}/own.conf; systemctl daemon-reload"
    site.hosts.sh(2, refusal)

    done = site.operator.provision("destroy", site.name)

    site.hosts.sh(2, f"rm -r {folder}; systemctl daemon-reload")
    assert (done.code, "n2: cannot stop kubelet" in done.err) == (1, True), done.err


def test_destroy_keeps_what_belongs_to_the_hosts(site):
    done = site.operator.provision("destroy", site.name)

    assert done.code == 0, done.err
    assert "kept /var/lib/containerd" in done.out + done.err
    assert site.hosts.sh(0, "cat /etc/containerd/* /var/lib/containerd/own") == "# own settings\nown image\n"
    assert site.hosts.sh(1, "find /var/lib/kubelet/ /var/lib/hanse/ -mindepth 1") == ""
    assert "proto 142" not in site.hosts.sh(2, "ip -N rule")
