"""
Benchmark inbound traffic on five real hosts.

Covers LoadBalancer addresses when idle and on node failure (tests.bench.failover), HAProxy during configuration changes
(tests.bench.ingress), and NetworkPolicy enforcement from a Pod's first packet.
"""

import asyncio
import contextlib
import socket
from collections.abc import Awaitable

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from tests.bench import failover, ingress
from tests.bench.failover import internal_address
from tests.bench.figures import Figures
from tests.bench.local_cluster import LocalCluster
from tests.waiting import until

POLICIES = resources.named("networkpolicies.networking.k8s.io")
CLUSTER = LocalCluster("ways-in")
NODES, ADDRESSES = 5, 50
REST = 30.0  # seconds
STARTS = 100
NAMESPACE = "default"
WEB = "hanse.local/web:1"
TRY = "wget -T {seconds} -q -O /dev/null http://{address}/"


def measure(figures: Figures) -> None:
    with contextlib.suppress(Exception):  # there may be no cluster from an earlier run
        CLUSTER.provision("destroy", CLUSTER.name, "--purge")
    try:
        CLUSTER.provision("cluster", CLUSTER.name, "--nodes", str(NODES), "--ingress", "--no-merge")
        failover.measure(figures, CLUSTER)
        asyncio.run(_measure(figures))
    finally:
        CLUSTER.provision("destroy", CLUSTER.name, "--purge")


async def _measure(figures: Figures) -> None:
    async with ApiClient.from_kubeconfig(CLUSTER.kubeconfig) as api:
        node = (await api.list(resources.NODES))["items"][0]
        await _first_packets(figures, api)
        network = internal_address(node).rpartition(".")[0]
        labels = {"hanse.io/address-pool": ""}
        pool = {"metadata": {"name": "ways-in", "namespace": "kube-system", "labels": labels}}
        await api.create(resources.CONFIG_MAPS, pool | {"data": {"addresses": f"{network}.100-{network}.199"}})
        await ingress.measure(figures, CLUSTER, api, node)
        await _at_rest(figures, api, node)


# --- addresses ---------------------------------------------------------------------------------------------


async def _at_rest(figures: Figures, api: ApiClient, node: Object) -> None:
    """Count the idle cluster's writes, and the host ports that are reachable through a Service address."""
    for number in range(ADDRESSES):
        spec = {"type": "LoadBalancer", "selector": {"app": "web"}, "ports": [{"port": 7777}]}
        metadata = {"name": f"at-{number}", "namespace": NAMESPACE, "labels": {"at": "rest"}}
        await api.create(resources.SERVICES, {"metadata": metadata, "spec": spec})
    addresses: list[str] = []
    async with asyncio.timeout(60):
        while len(addresses) < ADDRESSES:
            await asyncio.sleep(0.5)
            services = (await api.list(resources.SERVICES, namespace=NAMESPACE, label_selector="at"))["items"]
            addresses = [
                ip["ip"] for service in services for ip in service["status"].get("loadBalancer", {}).get("ingress", ())
            ]
    await asyncio.sleep(REST)
    before, foreign = await _revision(api), 0
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(REST):
            now = str(before)  # skip existing objects
            async for _ in api.watch(resources.LEASES, label_selector="hanse.io/balancer", resource_version=now):
                foreign += 1
    what = f"{ADDRESSES} addresses, {NODES} nodes, at rest: writes"
    figures.add(f"{what} for them", foreign / REST, "/s")
    figures.add(f"{what} of everybody", (await _revision(api) - before) / REST, "/s")
    listening = "/usr/bin/ss -Hltn | awk '{print $4}' | grep -v '^127\\|^\\[::1' | sed 's/.*://' | sort -u"
    ports = list(map(int, CLUSTER.shell(internal_address(node), listening).split()))
    reached = sum([await _connects(address, port) for address in addresses[:10] for port in ports])
    figures.add(f"{len(ports)} open ports of a host, reached by 10 addresses", reached, "ports")


async def _revision(api: ApiClient) -> int:
    return int((await api.list(resources.CONFIG_MAPS, namespace="kube-public"))["metadata"]["resourceVersion"])


async def _is_true(reported: Awaitable[str]) -> bool:
    return bool(await reported)


async def _connects(address: str, port: int) -> bool:
    try:
        async with asyncio.timeout(2):
            _, writer = await asyncio.open_connection(address, port, family=socket.AF_INET)
    except (OSError, TimeoutError):
        return False
    writer.close()
    return True


# --- NetworkPolicies ---------------------------------------------------------------------------------------


def _pod(name: str, labels: dict[str, str], command: str = "") -> Object:
    container: Object = {"name": "main", "image": WEB}
    if command:
        container["command"] = ["/bin/busybox", "sh", "-c", command]
    metadata = {"name": name, "namespace": NAMESPACE, "labels": labels}
    return {"metadata": metadata, "spec": {"restartPolicy": "Never", "containers": [container]}}


async def _first_packets(figures: Figures, api: ApiClient) -> None:
    """Start Pods that each connect to a server once, immediately. Half are allowed by policy and half are not."""
    await api.create(resources.PODS, _pod("server", {"app": "server"}))

    async def address() -> str:
        return str((await api.get(resources.PODS, "server", namespace=NAMESPACE))["status"].get("podIP") or "")

    await until(lambda: _is_true(address()), timeout=120, interval=0.02)
    server = await address()
    to_server = {"to": [{"podSelector": {"matchLabels": {"app": "server"}}}], "ports": [{"port": 80}]}
    for may, egress in (("talk", [to_server]), ("not", [])):
        spec = {"podSelector": {"matchLabels": {"may": may}}, "policyTypes": ["Egress"], "egress": egress}
        await api.create(POLICIES, {"metadata": {"name": may, "namespace": NAMESPACE}, "spec": spec})
    for number in range(STARTS // 2):
        for may, seconds in (("talk", 30), ("not", 2)):
            command = TRY.format(seconds=seconds, address=server)
            await api.create(resources.PODS, _pod(f"{may}-{number}", {"may": may}, command))
    phases: list[tuple[str, str]] = []
    async with asyncio.timeout(300):
        while sum(phase in ("Succeeded", "Failed") for _, phase in phases) < STARTS:
            await asyncio.sleep(1)
            pods = (await api.list(resources.PODS, namespace=NAMESPACE, label_selector="may"))["items"]
            phases = [(pod["metadata"]["labels"]["may"], pod["status"]["phase"]) for pod in pods]
    half = STARTS // 2
    figures.add(f"{half} Pods that may talk: first tries that failed", phases.count(("talk", "Failed")), "Pods")
    figures.add(f"{half} Pods that may not: connections", phases.count(("not", "Succeeded")), "Pods")
    await api.delete_collection(resources.PODS, namespace=NAMESPACE)
    for may in ("talk", "not"):
        await api.delete(POLICIES, may, namespace=NAMESPACE)
