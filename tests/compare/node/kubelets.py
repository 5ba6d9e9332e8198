"""Run Hanse's or upstream's kubelet with the same settings, on a private containerd and Hanse's API server."""

import asyncio
import contextlib
import json
import ssl
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import aiohttp

from cluster.api import resources
from cluster.machinery.patches import merge_patch
from cluster.machinery.status_errors import NotFound
from tests.compare.control_plane import ApiServer, running_api_server
from tests.compare.node.isolation import create_cgroup_root, in_private_mounts
from tests.compare.suite import Side, upstream_program
from tests.integration.control_plane_processes import TOKEN
from tests.integration.kubelet.containerd_host import ContainerdHost, running_containerd
from tests.integration.kubelet.node import is_ready
from tests.ports import free_ports
from tests.waiting import TIMEOUT, until

NODE_NAME = "localhost"
"""The API server dials the node by name, because upstream's kubelet rejects a loopback address as the node IP."""
RESOLV_CONF = "nameserver 127.0.0.11\nsearch node.test\n"
"""Like the cluster DNS address, this is on loopback, so that no query leaves a Pod."""


@dataclass
class KubeletProcess:
    """A kubelet that a scenario can kill and start again."""

    command: list[str] = field(init=False)
    log: Path = field(init=False)
    process: "subprocess.Popen[bytes]" = field(init=False)

    def start(self) -> None:
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(self.command, cwd=Path(__file__).parents[3], stdout=log, stderr=log)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


@dataclass(frozen=True)
class Node:
    """A node that is Ready."""

    side: Side
    api: ApiServer
    session: aiohttp.ClientSession
    """An administrator's session with the API server. It takes paths as URLs."""
    host: ContainerdHost
    url: str
    """The kubelet's HTTPS endpoint. It allows anonymous requests and has a self-signed certificate."""
    name: str = NODE_NAME
    kubelet: KubeletProcess = field(default_factory=KubeletProcess)

    @property
    def root_directory(self) -> Path:
        return self.host.directory / "kubelet"

    def kubelet_log(self) -> str:
        return (self.host.directory / "kubelet.log").read_text(errors="replace")


@contextlib.asynccontextmanager
async def running_node(
    side: Side, configuration: Mapping[str, Any] | None = None, images: Sequence[bytes] = ()
) -> AsyncIterator[Node]:
    """
    Run an API server, containerd and the kubelet of one side. Needs root.

    Args:
        configuration: A merge patch for the KubeletConfiguration.
        images: OCI archives to import in addition to the shell image.
    """
    with running_containerd(shared_mounts=True) as host:
        host.create_bridge()
        for image in images:
            host.import_image(image)
        async with running_api_server("--kubelet-preferred-address-types=Hostname") as api, _session(api) as session:
            port = free_ports(1)[0]
            node = Node(side, api, session, host, f"https://127.0.0.1:{port}")
            with _running_kubelet(node, merge_patch.apply(_configuration(host, port), configuration or {})) as process:

                async def is_registered() -> bool:
                    assert process.poll() is None, f"the kubelet exited: {node.kubelet_log()[-3000:]}"
                    return is_ready(await api.client.get(resources.NODES, node.name))

                await until(is_registered, "the node to be Ready", 2 * TIMEOUT, interval=0.2, ignore=(NotFound,))
                yield node
                process = node.kubelet.process
                assert process.poll() is None, f"the kubelet exited: {node.kubelet_log()[-3000:]}"
                process.terminate()
                await asyncio.to_thread(process.wait, TIMEOUT)  # It may need the API server to stop.


def _session(api: ApiServer) -> aiohttp.ClientSession:
    connector = aiohttp.TCPConnector(ssl=ssl.create_default_context(cafile=api.plane.certificate))
    return aiohttp.ClientSession(api.plane.url, connector=connector, headers={"Authorization": f"Bearer {TOKEN}"})


def _configuration(host: ContainerdHost, port: int) -> dict[str, Any]:
    signals = ("memory.available", "nodefs.available", "nodefs.inodesFree", "imagefs.available", "imagefs.inodesFree")
    return {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "address": "127.0.0.1",
        "port": port,
        "healthzPort": 0,
        "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
        "authorization": {"mode": "AlwaysAllow"},
        "containerRuntimeEndpoint": host.endpoint,
        "cgroupRoot": host.cgroup_root,
        "podLogsDir": f"{host.directory}/log/pods",
        "volumePluginDir": f"{host.directory}/volume-plugins",
        "resolvConf": f"{host.directory}/resolv.conf",
        "clusterDNS": ["127.0.0.10"],
        "clusterDomain": "cluster.local",
        "maxPods": 200,
        "makeIPTablesUtilChains": False,
        "imageGCHighThresholdPercent": 100,
        "evictionHard": dict.fromkeys(signals, "0%"),
        "failSwapOn": False,
        "failCgroupV1": False,
        "oomScoreAdj": int(Path("/proc/self/oom_score_adj").read_text()),
        "eventRecordQPS": 0,
        "kubeAPIQPS": 1000,
        "kubeAPIBurst": 1000,
        "registryPullQPS": 0,
    }


@contextlib.contextmanager
def _running_kubelet(node: Node, configuration: Mapping[str, Any]) -> Iterator["subprocess.Popen[bytes]"]:
    directory = node.host.directory
    (directory / "kubelet.json").write_text(json.dumps(configuration))
    (directory / "resolv.conf").write_text(RESOLV_CONF)
    create_cgroup_root(node.host.cgroup_root)
    if node.side == "upstream":
        program = [upstream_program("kubelet"), f"--containerd={directory}/c.sock"]
    else:
        program = [sys.executable, "-m", "cluster.kubelet", f"--local-volumes-dir={directory}/volumes"]
    flags = [
        f"--config={directory}/kubelet.json", f"--kubeconfig={node.api.kubeconfig}", f"--cert-dir={directory}/pki",
        f"--root-dir={node.root_directory}", f"--hostname-override={node.name}", f"--node-ip={node.host.gateway}",
    ]  # fmt: skip
    node.kubelet.command, node.kubelet.log = in_private_mounts([*program, *flags], directory), directory / "kubelet.log"
    node.kubelet.start()
    try:
        yield node.kubelet.process
    finally:
        node.kubelet.kill()
