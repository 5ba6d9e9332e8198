"""A node in a namespace: kube-proxy runs in it, and the real CNI plugins attach its pods."""

import contextlib
import json
import os
import subprocess
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from cluster.kube_proxy.pod_network.cni_configuration import FILE_NAME
from tests.integration.network.api import ClusterApi
from tests.integration.network.namespaces import Namespace, lacking, service

PLUGINS = next((p for p in (Path("/opt/hanse/current/cni/bin"), Path("/usr/lib/cni")) if (p / "ptp").exists()), None)


def lacking_plugins() -> str:
    """Why tests with such nodes cannot run here; empty when they can."""
    missing = "the CNI plugins are not installed, e.g. Debian's containernetworking-plugins"
    return lacking() or ("" if PLUGINS else missing)


def call_plugin(command: str, configuration: dict[str, Any], host: Namespace, pod: Namespace) -> Any:
    environment = {
        "CNI_COMMAND": command,
        "CNI_CONTAINERID": pod.name,
        "CNI_NETNS": f"/run/netns/{pod.name}",
        "CNI_IFNAME": "eth0",
        "CNI_PATH": str(PLUGINS),
    }
    done = subprocess.run(
        ["ip", "netns", "exec", host.name, f"{PLUGINS}/{configuration['type']}"],
        input=json.dumps(configuration), capture_output=True, text=True, check=False, env={**os.environ, **environment},
    )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr
    return json.loads(done.stdout) if done.stdout else None


@dataclass
class Node:
    where: Namespace
    api: ClusterApi
    directory: Path
    name: str
    address: str
    """One address, or a comma-separated dual-stack pair."""
    running: contextlib.ExitStack = field(default_factory=contextlib.ExitStack)

    @property
    def pod_starts(self) -> str:
        return f"{self.directory}/starts.sock"

    def start(self, mode: str = "vxlan", *flags: str) -> None:
        self.running.enter_context(
            service(
                self.where,
                "cluster.kube_proxy",
                f"--kubeconfig={self.api.kubeconfig}",
                f"--hostname-override={self.name}",
                f"--node-ip={self.address}",
                f"--pod-network={mode}",
                "--overlay-sources=nodes",
                f"--cni-conf-dir={self.directory}",
                f"--cni-bin-dir={PLUGINS}",
                f"--pod-starts-socket={self.pod_starts}",
                *flags,
                directory=self.directory,
            )
        )

    def cni(self, command: str, pod: Namespace) -> Any:
        """Call the plugin as the container runtime does, storing IP allocations in the test's directory."""
        conf = json.loads((self.directory / FILE_NAME).read_text())
        (plugin,) = conf["plugins"]
        plugin["ipam"]["dataDir"] = str(self.directory / "addresses")
        return call_plugin(command, {"cniVersion": conf["cniVersion"], "name": conf["name"], **plugin}, self.where, pod)

    def routes(self) -> str:
        return self.where.ip("route show proto 142")

    def device(self) -> Any:
        links = json.loads(self.where.ip("-j -s link show"))
        return next((link for link in links if link["ifname"] == "hanse-vxlan"), None)
