"""Hanse's kube-proxy, or upstream's kube-proxy in nftables mode with the portmap plugin, in the namespace of n1."""

import contextlib
import sys
from pathlib import Path
from typing import Any

from cluster.api import resources
from tests.compare.control_plane import ApiServer
from tests.compare.services.network import PLANS
from tests.compare.suite import Side, upstream_program
from tests.integration.network.namespaces import Namespace, program
from tests.integration.network.nodes import call_plugin


def running_proxy(side: Side, api: ApiServer, node: Namespace) -> contextlib.AbstractContextManager[Any]:
    flags = [
        f"--kubeconfig={api.kubeconfig}",
        "--hostname-override=n1",
        "--proxy-mode=nftables",
        f"--cluster-cidr={','.join(plan.cluster_cidr for plan in PLANS.values())}",
    ]
    if side == "hanse":
        argv = [
            *(sys.executable, "-m", "cluster.kube_proxy", "--pod-network=none"),
            "--routed-sources=any",  # as upstream; tests/integration/network/test_boundary.py has the default
            f"--node-ip={','.join(plan.address('n1') for plan in PLANS.values())}",
            f"--service-cidr={','.join(plan.service_cidr for plan in PLANS.values())}",
        ]
    else:
        # The size of the conntrack table belongs to the whole machine.
        argv = [upstream_program("kube-proxy"), "--conntrack-max-per-core=0"]
        argv += ["--conntrack-tcp-timeout-established=0", "--conntrack-tcp-timeout-close-wait=0"]
        argv += [f"--oom-score-adj={int(Path('/proc/self/oom_score_adj').read_text())}"]
    return program(["ip", "netns", "exec", node.name, *argv, *flags], api.directory / "kube-proxy.log")


async def map_host_ports(side: Side, api: ApiServer, spaces: dict[str, Namespace], ports: list[dict[str, Any]]) -> None:
    addresses = [plan.address("local") for plan in PLANS.values()]
    if side == "hanse":
        spec = {"nodeName": "n1", "containers": [{"name": "main", "image": "app", "ports": ports}]}
        pod = await api.client.create(
            resources.PODS, {"metadata": {"name": "local"}, "spec": spec}, namespace="default"
        )
        pod["status"] = {"phase": "Running", "podIP": addresses[0], "podIPs": [{"ip": ip} for ip in addresses]}
        await api.client.update(resources.PODS, pod, subresource="status")
        return
    attached = {
        "cniVersion": "1.0.0",
        "interfaces": [{"name": "eth0", "sandbox": f"/run/netns/{spaces['local'].name}"}],
        "ips": [{"address": f"{address}/{128 if ':' in address else 32}", "interface": 0} for address in addresses],
    }
    mappings = [{**port, "protocol": port["protocol"].lower()} for port in ports]
    plugin = {"cniVersion": "1.0.0", "name": "pods", "type": "portmap", "runtimeConfig": {"portMappings": mappings}}
    call_plugin("ADD", {**plugin, "prevResult": attached}, spaces["n1"], spaces["local"])
