"""A cluster whose two hosts reach each other through WireGuard, and what Pods and clients see of its node services."""

import contextlib
import http.client
import json
import pathlib
import shutil
import threading

import pytest

from provisioner.machines.base_image import DEFAULT_IMAGE
from tests.machines.conftest import WEB, run
from tests.machines.other_releases import other_release
from tests.machines.site_services import send
from tests.machines.sites import plain_site
from tests.waiting import eventually

PRIVATE = ("10.87.0.1", "10.87.0.2")
OBJECTS = f"""
apiVersion: v1
kind: Service
metadata: {{name: web}}
spec: {{selector: {{app: web}}, ports: [{{port: 80}}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{name: web}}
spec: {{defaultBackend: {{service: {{name: web, port: {{number: 80}}}}}}}}
---
apiVersion: v1
kind: Pod
metadata: {{name: web, labels: {{app: web}}}}
spec:
  nodeName: n0
  hostname: web-0
  subdomain: web
  containers:
    - name: main
      image: {WEB}
      ports: [{{containerPort: 80, hostPort: 5000}}, {{containerPort: 80, hostPort: 5001, hostIP: 127.0.0.1}}]
      startupProbe: {{exec: {{command: [sh, -c, echo probed >> /tmp/startup]}}, periodSeconds: 1, timeoutSeconds: 30}}
      readinessProbe: {{tcpSocket: {{port: 80}}, periodSeconds: 2, timeoutSeconds: 30}}
"""
CLIENT = """
while :; do
  for url in http://web http://{node}:5000; do curl -fsS -o /dev/null $url 2>&1 && echo ok; done
  sleep 0.2
done
"""


@pytest.fixture(scope="module")
def site(operator, tmp_path_factory):
    with plain_site(operator, "wireguard", 2, tmp_path_factory.mktemp("wireguard"), DEFAULT_IMAGE) as site:
        _connect(site)
        hosts = [{"address": address, "ssh": {"address": site.address(n)}} for n, address in enumerate(PRIVATE)]
        site.provision({"hosts": hosts, "network": {"ingress": True}})
        site.allow_privileged_pods()
        site.kubectl("create", "-f", "-", stdin=OBJECTS)
        site.kubectl("wait", "pod/web", "--for=condition=Ready", "--timeout=120s")
        yield site


def _connect(site):
    """Use the implementation in user space, because a local machine cannot load the kernel's."""
    keys = [run(["wg", "genkey"]).out for _ in PRIVATE]
    for own, other in ((0, 1), (1, 0)):
        for program in ("wireguard-go", "wg"):
            send(site.hosts, own, f"/usr/local/bin/{program}", pathlib.Path(shutil.which(program)).read_bytes())
        send(site.hosts, own, "/etc/wireguard/key", keys[own].encode(), "600")
        peer = run(["wg", "pubkey"], stdin=keys[other]).out.strip()
        site.hosts.sh(
            own,
            f"""set -e
            systemd-run --unit=wireguard --service-type=forking /usr/local/bin/wireguard-go wg0
            wg set wg0 listen-port 51820 private-key /etc/wireguard/key \\
                peer {peer} endpoint {site.address(other)}:51820 allowed-ips {PRIVATE[other]}/32
            ip address add {PRIVATE[own]}/24 dev wg0
            ip link set wg0 mtu 1420 up""",
        )


@pytest.fixture(scope="module")
def client(site):
    """A Pod on the other node."""
    pod = site.create_pod(WEB)
    assert site.outcome(pod) == "Running"
    eventually(lambda: not site.try_kubectl("exec", pod, "--", "curl", "-fsS", "-m5", "http://web").code, "the Service")
    return pod


def test_pods_exchange_full_packets_through_wireguard(site, client):
    def received():
        return int(site.hosts.sh(1, "wg show wg0 transfer").split()[1])

    assert site.kubectl("exec", client, "--", "cat", "/sys/class/net/eth0/mtu") == "1370\n"
    site.kubectl("exec", "web", "--", "dd", "if=/dev/urandom", "of=/www/large", "bs=1M", "count=4")
    before = received()
    assert site.kubectl("exec", client, "--", "sh", "-c", "curl -fsS -m60 http://web/large | wc -c") == f"{4 << 20}\n"
    assert received() - before > 4 << 20


def test_overlay_packets_are_accepted_only_from_the_nodes_inside_the_tunnel(site):
    def elements(name):
        listed = json.loads(site.hosts.sh(1, f"/opt/hanse/current/bin/nft -j list set ip hanse-proxy overlay-{name}"))
        return listed["nftables"][1]["set"]["elem"]

    assert (elements("nodes"), elements("tunnelled")) == (list(PRIVATE), [PRIVATE[1]])


def test_pods_have_names_under_a_service_with_a_cluster_ip(site, client):
    address = site.get("pod", "web")["status"]["podIP"]
    for name in ("web-0.web", "web-0.web.default.svc.cluster.local"):
        arguments = ("-fsS", "-o", "/dev/null", "-w", "%{remote_ip}", f"http://{name}")
        assert site.kubectl("exec", client, "--", "curl", *arguments) == address


def test_host_ports_are_reachable_on_localhost(site):
    for port in (5000, 5001):
        script = f"import urllib.request; print(urllib.request.urlopen('http://localhost:{port}', timeout=30).status)"
        assert site.hosts.sh(0, f'python3 -c "{script}"') == "200\n"
    with pytest.raises(ConnectionRefusedError):
        _get(site.address(0), 5001)


def test_units_have_the_scores_and_limits_of_kubeadm(site):
    scores = {"kubelet": -999, "kube-proxy": -999, "cluster-dns": -997, "etcd": -997, "kube-apiserver": -997}
    for unit, score in scores.items():
        assert site.hosts.sh(0, f"systemctl show -P OOMScoreAdjust {unit}") == f"{score}\n"
        limits = site.hosts.sh(0, f"grep 'open files' /proc/$(systemctl show -P MainPID {unit})/limits")
        assert int(limits.split()[3]) > 1024
    # These hosts share the kernel of the machine that runs the tests.
    assert "overcommit" not in site.hosts.sh(0, "cat /etc/sysctl.d/*hanse*")


def _get(address, port):
    with contextlib.closing(http.client.HTTPConnection(address, port, timeout=60)) as connection:
        connection.request("GET", "/")
        return connection.getresponse().status


@contextlib.contextmanager
def _visiting(addresses):
    """Request the Ingress at these addresses repeatedly, and yield the list of statuses and errors."""
    results, is_stopped = [], threading.Event()

    def visit():
        while not is_stopped.wait(0.2):
            for address in addresses:
                try:
                    results.append(_get(address, 80))
                except (OSError, http.client.HTTPException) as error:
                    results.append(f"{address}: {error!r}")

    thread = threading.Thread(target=visit)
    thread.start()
    try:
        yield results
    finally:
        is_stopped.set()
        thread.join()


def test_an_upgrade_changes_nothing_for_pods_and_their_clients(site, client, tmp_path):
    release = other_release(
        site.operator, tmp_path, "wireguard", {"site-packages/cluster/other.txt": "another release\n"}
    )
    containers = [{"name": "main", "image": WEB, "command": ["sh", "-c", CLIENT.format(node=PRIVATE[0])]}]
    caller = site.create_pod(WEB, containers=containers)
    eventually(lambda: "ok" in site.try_kubectl("logs", caller).out, "the first request")
    status, addresses = site.get("pod", "web")["status"], [site.address(0), site.address(1)]
    haproxy = "systemctl show -P MainPID ingress-haproxy"
    process = site.hosts.sh(1, haproxy).strip()
    with _visiting(addresses) as results:
        done = site.operator.provision("upgrade", site.name, "--to", release)
        assert done.code == 0, done.err + done.out
        eventually(lambda: release in site.hosts.sh(1, f"readlink /proc/$({haproxy})/exe"), "the new HAProxy runs")

    assert site.hosts.sh(1, "systemctl show -P NFileDescriptorStore cluster-dns") == "2\n"
    assert {
        "answers of the Ingress": set(results),
        "output of the client": set(site.kubectl("logs", caller).splitlines()),
        "process of HAProxy": site.hosts.sh(1, haproxy).strip(),
        "status of the Pod": site.get("pod", "web")["status"],
        "startup probes": site.kubectl("exec", "web", "--", "cat", "/tmp/startup"),
    } == {
        "answers of the Ingress": {200},
        "output of the client": {"ok"},
        "process of HAProxy": process,
        "status of the Pod": status,
        "startup probes": "probed\n",
    }
    print(f"{len(results)} requests to the Ingress, and {site.kubectl('logs', caller).count('ok')} from a Pod")
