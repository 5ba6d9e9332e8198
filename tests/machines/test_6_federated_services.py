"""Two members with the same Pod network reach each other's exported Services through their gateways."""

import contextlib
import json
import subprocess
from collections.abc import Iterator
from ipaddress import ip_interface
from pathlib import Path

import pytest

from federation.api.kinds import SYSTEM_NAMESPACE
from federation.multicluster.gateway.settings import NAME
from federation.multicluster.gateway.topology import CLIENT_NAMESPACES
from federation.multicluster.proxy.configuration import MAX_SEGMENT
from federation.trial import NODE_PORT, Region, Trial
from provisioner.machines.nspawn_process import inits
from tests.long_runs import long_run
from tests.machines.conftest import WEB, Done, address_of, run
from tests.machines.federated import EAST, WEST, federate, is_spread, member
from tests.waiting import eventually

NAMESPACE, PORT = "exports", 30043
PAGE = f"http://shop.{NAMESPACE}.svc.clusterset.local/cgi-bin/index.cgi"
GATEWAY_PODS = ("-n", SYSTEM_NAMESPACE, "-l", f"app.kubernetes.io/name={NAME}")
APPLICATION = f"""
apiVersion: v1
kind: Pod
metadata: {{name: REGION, labels: {{app: shop}}}}
spec: {{terminationGracePeriodSeconds: 1, containers: [{{name: web, image: "{WEB}"}}]}}
---
apiVersion: v1
kind: Service
metadata: {{name: shop}}
spec: {{selector: {{app: shop}}, ports: [{{port: 80}}]}}
---
apiVersion: v1
kind: Service
metadata: {{name: private}}
spec: {{selector: {{app: shop}}, ports: [{{port: 80}}]}}
"""
EXPORT = "{apiVersion: multicluster.x-k8s.io/v1beta1, kind: ServiceExport, metadata: {name: shop}}"
ONLY_THE_GATEWAY = f"""
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{name: shop}}
spec:
  podSelector: {{}}
  ingress:
    - from:
        - namespaceSelector: {{matchLabels: {{kubernetes.io/metadata.name: {SYSTEM_NAMESPACE}}}}}
          podSelector: {{matchLabels: {{app.kubernetes.io/name: {NAME}}}}}
"""
AS_A_PEER = """
import re, socket, ssl, sys
from cluster.machinery.objects import Key
from federation.multicluster.proxy.routes import route_name
address, port, namespace, *names = sys.argv[1:]
domain = re.search(r"verifyhost check.(\\S+)", open("/dev/shm/haproxy.cfg").read())[1]
context = ssl.create_default_context(cafile="/dev/shm/ca.crt")
context.load_cert_chain("/dev/shm/gateway.pem")
for name in names:
    server_name = f"{route_name(Key(namespace, name), 80)}.{domain}"
    with context.wrap_socket(socket.create_connection((address, port), 20), server_hostname=server_name) as tls:
        try:
            tls.sendall(b"GET / HTTP/1.0\\r\\n\\r\\n")
            print(tls.recv(4).decode() or "closed")
        except (ConnectionError, ssl.SSLError):
            print("closed")
"""


def kubectl(trial: Trial, region: Region, *arguments: str, stdin: str = "") -> str:
    return member(trial, region).kubectl("-n", NAMESPACE, *arguments, stdin=stdin)


def shell(trial: Trial, region: Region, script: str) -> Done:
    return member(trial, region).try_kubectl("-n", NAMESPACE, "exec", region.name, "--", "sh", "-c", script)


def is_served(trial: Trial) -> bool:
    return "hello from east" in shell(trial, WEST, f"curl -sS --connect-timeout 2 -m 20 {PAGE}").out


def states(trial: Trial) -> set[str]:
    return {entry["reason"] for entry in json.loads(federate(trial, "service-gateway", "--json"))["gateways"]}


def reason(trial: Trial) -> str:
    path = '{.status.conditions[?(@.type=="GatewayReady")].reason}'
    return kubectl(trial, EAST, "get", "serviceexport", "shop", f"-ojsonpath={path}")


def entry_address(trial: Trial) -> str:
    return address_of(member(trial, EAST).get("node", f"{trial.cluster(EAST)}-1"))


def on_entry_host(trial: Trial) -> list[str]:
    """Return the prefix that runs a program in the network of the host at `entry_address`."""
    cluster = trial.cluster(EAST)
    (init,) = inits(trial.home / "clusters" / cluster / "machines" / f"{cluster}-1" / "root")
    return ["nsenter", f"--target={init}", "--net"]


def has_one_gateway_pod(trial: Trial, region: Region) -> bool:
    return len(member(trial, region).kubectl("get", "pods", "-oname", *GATEWAY_PODS).split()) == 1


def print_gateways(trial: Trial) -> None:
    print(federate(trial, "service-gateway"))
    for region in (EAST, WEST):
        for command in (
            ("get", "pods", "-owide", *GATEWAY_PODS),
            ("logs", "--tail=40", *GATEWAY_PODS),
            ("get", "endpointslices", "-n", NAMESPACE),
        ):
            print(member(trial, region).try_kubectl(*command).out)


@pytest.fixture(scope="module")
def gateways(trial: Trial) -> Iterator[None]:
    try:
        for region in (EAST, WEST):
            kubectl(trial, region, "create", "namespace", NAMESPACE)
            kubectl(trial, region, "wait", "--for=create", "serviceaccount/default")
            kubectl(trial, region, "apply", "-f-", stdin=APPLICATION.replace("REGION", region.name))
        kubectl(trial, EAST, "apply", "-f-", stdin=f"{EXPORT}\n---\n{ONLY_THE_GATEWAY}")
        eventually(lambda: reason(trial) == "Connected" and is_served(trial), "the gateways start by themselves", 180)
        federate(trial, "service-gateway", EAST.name, "--replicas=1", f"--address={entry_address(trial)}")
        federate(trial, "service-gateway", WEST.name, "--replicas=1")
        for region in (EAST, WEST):
            eventually(lambda region=region: has_one_gateway_pod(trial, region), "the second Pod has ended", 120)
        yield
    finally:
        federate(trial, "service-gateway", "--disable", EAST.name, WEST.name)
        for region in (EAST, WEST):
            kubectl(trial, region, "delete", "namespace", NAMESPACE, "--wait=false", "--ignore-not-found")
        eventually(lambda: states(trial) == {"Disabled"}, "the gateways are removed")


@pytest.fixture
def logs_after_failure(trial: Trial, request: pytest.FixtureRequest) -> Iterator[None]:
    failed = request.session.testsfailed
    yield
    if request.session.testsfailed > failed:
        print_gateways(trial)


@pytest.fixture(autouse=True)
def served(trial: Trial, gateways: None, logs_after_failure: None) -> None:
    eventually(lambda: reason(trial) == "Connected" and is_served(trial), "west reaches the Service in east", 120)


def test_capture_between_the_members_has_no_plaintext(trial: Trial, tmp_path: Path) -> None:
    east, west = (
        {node["spec"]["podCIDR"] for node in member(trial, region).get("nodes")["items"]} for region in (EAST, WEST)
    )
    assert east & west
    capture, address = tmp_path / "packets", entry_address(trial)
    router = ip_interface(f"{address}/24").network[1]  # it masquerades the packets of other clusters
    hosts = f"host {router} and not port 22 and not port 6443"

    def shows_plain_request(word: str) -> bool:
        shell(trial, WEST, f"curl -m 5 http://{address}:{NODE_PORT}/{word}")
        return capture.exists() and word.encode() in capture.read_bytes()

    assert shell(trial, EAST, "yes confidential | head -n 20000 > /www/confidential").code == 0
    with subprocess.Popen([*on_entry_host(trial), "tshark", "-Q", "-i", "host0", "-f", hosts, "-w", capture]) as tshark:
        try:
            eventually(lambda: shows_plain_request("first-marker"), "tshark captures")
            received = shell(trial, WEST, f"curl -sS http://shop.{NAMESPACE}.svc.clusterset.local/confidential").out
            eventually(lambda: shows_plain_request("last-marker"), "tshark has written every packet")
        finally:
            tshark.terminate()
    assert received.count("confidential") == 20000
    assert [word for word in (b"confidential", b"clusterset", NAMESPACE.encode()) if word in capture.read_bytes()] == []
    fields = ("-etcp.len", "-etcp.options.mss_val", "-etls.handshake.extensions.supported_version")
    read = run(["tshark", "-r", str(capture), f"-dtcp.port=={PORT},tls", f"-Ytcp.srcport=={PORT}", "-Tfields", *fields])
    lengths, segments, versions = zip(*(line.split("\t") for line in read.out.splitlines()), strict=True)
    assert sum(map(int, lengths)) > len(received)
    assert (set(segments), set(versions)) == ({"", str(MAX_SEGMENT)}, {"", "0x0304"})


def test_service_that_was_not_exported_is_unreachable(trial: Trial) -> None:
    assert "Could not resolve" in shell(trial, WEST, f"curl -sS {PAGE.replace('shop', 'private')}").err
    script = ("python3", "-c", AS_A_PEER, entry_address(trial), str(PORT), NAMESPACE, "shop", "private")
    answers = member(trial, WEST).kubectl("-n", SYSTEM_NAMESPACE, "exec", f"deployment/{NAME}", "--", *script)
    assert answers.split() == ["HTTP", "closed"]


def test_large_transfer_arrives_intact(trial: Trial) -> None:
    sent = shell(trial, EAST, "dd if=/dev/urandom bs=1M count=100 | tee /www/large | md5sum")
    received = shell(trial, WEST, f"curl -sS http://shop.{NAMESPACE}.svc.clusterset.local/large | md5sum")
    assert (sent.code, received.err, received.out) == (0, "", sent.out)


def test_export_limits_the_namespaces_of_remote_clients(trial: Trial) -> None:
    kubectl(trial, EAST, "annotate", "serviceexport/shop", f"{CLIENT_NAMESPACES}=others")
    eventually(lambda: not is_served(trial), "the client is rejected")
    kubectl(trial, EAST, "annotate", "serviceexport/shop", f"{CLIENT_NAMESPACES}=others,{NAMESPACE}", "--overwrite")
    eventually(lambda: is_served(trial), "the client is admitted")


@contextlib.contextmanager
def dropping_the_port(trial: Trial, hook: str) -> Iterator[None]:
    nft = [*on_entry_host(trial), "nft"]
    chain = f"type filter hook {hook} priority 0; meta l4proto tcp ct original proto-dst {PORT} drop;"
    subprocess.run([*nft, f"table inet gateway_firewall {{ chain rules {{ {chain} }}; }}"], check=True)
    try:
        yield
    finally:
        subprocess.run([*nft, "delete table inet gateway_firewall"], check=True)


@long_run
def test_host_firewall_needs_no_open_port_and_a_blocked_path_is_reported(trial: Trial) -> None:
    with dropping_the_port(trial, "input"):
        assert is_served(trial)
    with dropping_the_port(trial, "forward"):
        eventually(lambda: reason(trial) == "NotConnected", "the export reports the blocked path")


@long_run
def test_no_request_fails_while_the_gateways_are_updated(trial: Trial) -> None:
    request = f"curl -sS -m 20 -o /dev/null -w '%{{http_code}}\\n' {PAGE}"
    shell(trial, WEST, f"(until [ -e /tmp/stop ]; do {request}; sleep 0.1; done) > /tmp/codes 2>&1 &")
    old = {
        region: member(trial, region).kubectl("get", "pods", "-oname", *GATEWAY_PODS).split() for region in (EAST, WEST)
    }
    for region in old:
        member(trial, region).kubectl("-n", SYSTEM_NAMESPACE, "rollout", "restart", f"deployment/{NAME}")
    for region, pods in old.items():
        member(trial, region).kubectl("-n", SYSTEM_NAMESPACE, "wait", "--for=delete", "--timeout=3m", *pods)
    assert set(shell(trial, WEST, "touch /tmp/stop; cat /tmp/codes").out.splitlines()) == {"200"}


@long_run
def test_killed_gateways_are_replaced_while_the_federation_is_down(trial: Trial) -> None:
    def is_served_by_new_pods() -> bool:
        east, west = (
            [pod["status"].get("podIP") for pod in member(trial, region).get("pods", *GATEWAY_PODS)["items"]]
            for region in (EAST, WEST)
        )
        path = "-ojsonpath={.items[*].endpoints[*].addresses[0]}"
        endpoints = kubectl(trial, WEST, "get", "endpointslices", "-lfederation.hanse.io/imported", path).split()
        page = shell(trial, WEST, f"curl -sS -m 5 {PAGE}").out
        return endpoints == west and any(address and address in page.partition("client")[2] for address in east)

    trial.federate("stop", trial.name)
    try:
        assert is_served(trial)
        for region in (EAST, WEST):
            member(trial, region).kubectl("delete", "pods", "--force", "--grace-period=0", *GATEWAY_PODS)
        eventually(is_served_by_new_pods, "new gateway Pods carry the Service")
    finally:
        trial.make_federation()


@long_run
def test_member_loses_access_when_it_leaves_and_returns_in_pull_mode(trial: Trial) -> None:
    def leave() -> None:
        federate(trial, "leave", WEST.name)
        member(trial, WEST).kubectl("wait", "--for=delete", "--timeout=3m", f"namespace/{SYSTEM_NAMESPACE}")

    leave()
    try:
        assert not is_served(trial)
        remains = ("get", "services,endpointslices,serviceimports", "-oname", "-lfederation.hanse.io/imported")
        eventually(lambda: not kubectl(trial, WEST, *remains), "the imports are deleted")
        federate(trial, "join", WEST.name, "--pull", f"--kubeconfig={member(trial, WEST).kubeconfig}")
        federate(trial, "service-gateway", WEST.name, "--service-type=ClusterIP")
        federate(trial, "service-gateway", EAST.name, "--address=")
        eventually(lambda: is_served(trial), "the pull-mode member reaches the Service")
        eventually(lambda: states(trial) == {"Listening", "ImportOnly"}, "both gateways are ready")
    finally:
        leave()
        trial.join(WEST)
        trial.kubectl("wait", "--for=condition=Ready", f"cluster/{WEST.name}")
        federate(trial, "rebalance", "deployment/web")
        eventually(lambda: is_spread(trial), "both members run replicas again", timeout=120)
