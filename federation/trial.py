"""
A demo federation on one machine: two local clusters in two regions, running a web application.

`make federation` runs `python -m federation.trial [NAME]`. It uses the regular commands and kubectl, and is safe to
repeat. Remove it with `federate destroy NAME` and `provision destroy` for both clusters.
"""

import argparse
import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from cluster.clock import monotonic
from cluster.shell_quoting import export_command
from cluster.waiting import Wait

NODE_PORT = 30080
REPLICAS = 4
WAIT_TIMEOUT = 90.0  # seconds to wait for the application to be served by both clusters
APPLICATION: tuple[dict[str, Any], ...] = (
    {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "web", "labels": {"app": "web"}},
        "spec": {
            "replicas": REPLICAS,
            "selector": {"matchLabels": {"app": "web"}},
            "template": {
                "metadata": {"labels": {"app": "web"}},
                "spec": {
                    "terminationGracePeriodSeconds": 2,
                    "containers": [
                        {
                            "name": "web",
                            "image": "hanse.local/web:1",
                            "ports": [{"containerPort": 80}],
                            # Lets users make a Pod unready: `kubectl exec … -- touch /tmp/unwell`.
                            "readinessProbe": {
                                "exec": {"command": ["test", "!", "-e", "/tmp/unwell"]},  # noqa: S108
                                "periodSeconds": 3,  # each probe starts runc, which is expensive
                                # All hosts share one machine. When it is busy, the command can take seconds to start.
                                "timeoutSeconds": 20,
                                "failureThreshold": 1,
                            },
                        }
                    ],
                },
            },
        },
    },
    {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": "web"},
        "spec": {
            "type": "NodePort",
            "selector": {"app": "web"},
            "ports": [{"port": 80, "nodePort": NODE_PORT}],
        },
    },
)


def hanse_home() -> Path:
    """Return $HANSE_HOME, or ~/.hanse by default."""
    configured = os.environ.get("HANSE_HOME", "")
    return Path(configured).expanduser().absolute() if configured else Path.home() / ".hanse"


class TrialError(Exception):
    """A command failed. The message includes its output."""


@dataclass(frozen=True, slots=True)
class Region:
    """One local cluster."""

    name: str
    nodes: int

    @property
    def zone(self) -> str:
        return f"{self.name}-a"


REGIONS = (Region("east", 3), Region("west", 2))


@dataclass(frozen=True, kw_only=True, slots=True)
class Trial:
    """A demo federation and its clusters. Methods that run a command raise TrialError."""

    name: str = "demo"
    zone: str = "fed.example.com"
    hosts: int = 0
    """Number of local machines for the control plane. 0 runs it on this machine."""
    secure_port: int = 7443
    dns_port: int = 10053
    """DNS port, if the control plane runs on this machine."""
    regions: tuple[Region, ...] = REGIONS
    home: Path = field(default_factory=hanse_home)
    """HANSE_HOME for every command."""
    tell: Callable[[str], None] = print

    @property
    def kubeconfig(self) -> Path:
        """Path of the federation's kubeconfig."""
        return self.home / "federations" / self.name / "kubeconfig"

    @property
    def service_name(self) -> str:
        """The application's DNS name."""
        return f"web.default.{self.name}.svc.{self.zone}"

    def cluster(self, region: Region) -> str:
        return f"{self.name}-{region.name}"

    def up(self) -> None:
        """Create the clusters and the federation concurrently, then join the members and deploy the application."""
        with ThreadPoolExecutor() as pool:
            for done in [
                *(pool.submit(self.make_cluster, trial_region) for trial_region in self.regions),
                pool.submit(self.make_federation),
            ]:
                done.result()
        for region in self.regions:
            self.join(region)
        self.create_application()

    def make_cluster(self, region: Region) -> None:
        self.provision(
            "cluster",
            self.cluster(region),
            f"--nodes={region.nodes}",
            f"--region={region.name}",
            f"--zone={region.zone}",
            "--no-merge",
        )
        self.tell(f"cluster {self.cluster(region)} of {region.nodes} nodes is ready")

    def make_federation(self) -> None:
        location_flags = (
            [f"--nodes={self.hosts}"]
            if self.hosts
            else [f"--secure-port={self.secure_port}", f"--dns-port={self.dns_port}"]
        )
        self.federate("init", self.name, f"--dns-zone={self.zone}", *location_flags)
        self.tell(f"federation {self.name} is ready")

    def join(self, region: Region) -> None:
        config = self.home / "clusters" / self.cluster(region) / "kubeconfig"
        self.federate("join", region.name, f"--kubeconfig={config}", f"--federation={self.name}")
        self.tell(f"cluster {region.name} is a member")

    def create_application(self) -> None:
        self.kubectl("apply", "--server-side", "-f", "-", stdin="\n---\n".join(json.dumps(obj) for obj in APPLICATION))
        everywhere = {region.name for region in self.regions}
        try:
            self.wait("every member serves the application", lambda: self.serving() == everywhere)
        except TrialError as error:
            raise TrialError(f"{error}\n{self.describe()}") from error

    def destroy(self) -> None:
        """Delete the parts that exist."""
        if (self.home / "federations" / self.name).exists():
            self.federate("destroy", self.name)
        existing = [
            cluster for cluster in map(self.cluster, self.regions) if (self.home / "clusters" / cluster).exists()
        ]
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda cluster: self.provision("destroy", cluster, "--purge"), existing))

    # Inspection.

    def serving(self) -> set[str]:
        """Return the regions that the application's DNS record targets."""
        records = json.loads(self.federate("dns", "status", f"--federation={self.name}", "--json"))["records"]
        return {
            target["cluster"]
            for record in records
            if record["name"] == self.service_name
            for target in record["targets"]
            if target.get("cluster")
        }

    def describe(self) -> str:
        """Return the state of the members, the Pods and the DNS records, for an error message."""
        commands: tuple[Callable[[], str], ...] = (
            lambda: self.kubectl("get", "clusters"),
            lambda: self.kubectl("describe", "pods", "-l", "app=web"),
            lambda: self.federate("dns", "status", f"--federation={self.name}"),
        )
        parts = []
        for command in commands:
            try:
                parts.append(command())
            except TrialError as error:
                parts.append(str(error))
        return "\n".join(parts)

    def name_servers(self) -> list[tuple[str, int]]:
        if not self.hosts:
            return [("127.0.0.1", self.dns_port)]
        hosts = json.loads(self.federate("status", self.name, "--json"))["hosts"]
        return [(host["address"], 53) for host in hosts]

    def replicas(self) -> dict[str, int]:
        """Return the application's ready Pods in each region, as seen through the federation API."""
        pods = json.loads(self.kubectl("get", "pods", "-l", "app=web", "-o", "json"))["items"]
        counts = {region.name: 0 for region in self.regions}
        for pod in pods:
            ready = any(c["type"] == "Ready" and c["status"] == "True" for c in pod["status"].get("conditions", ()))
            if ready and "deletionTimestamp" not in pod["metadata"]:
                counts[pod["metadata"]["labels"]["federation.hanse.io/cluster"]] += 1
        return counts

    def wait(self, description: str, holds: Callable[[], bool], seconds: float = WAIT_TIMEOUT) -> float:
        """Wait for a condition and return the elapsed seconds. Raises TrialError on a timeout."""
        wait = Wait(seconds, 0.3)
        if wait.last_obstacle_blocking(lambda: not holds()):
            raise TrialError(f"{description}: timed out after {seconds:g} s; see `federate status {self.name}`")
        return wait.elapsed

    # Running commands.

    def provision(self, *arguments: str) -> str:
        return self._run([sys.executable, "-P", "-m", "provisioner", *arguments])

    def federate(self, *arguments: str) -> str:
        return self._run([sys.executable, "-P", "-m", "federation", *arguments])

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        bundled = Path(sys.executable).with_name("kubectl")
        return self._run(
            [str(bundled) if bundled.exists() else "kubectl", f"--kubeconfig={self.kubeconfig}", *arguments], stdin
        )

    def _run(self, argv: Sequence[str], stdin: str = "") -> str:
        try:
            environment = {**os.environ, "HANSE_HOME": str(self.home)}
            done = subprocess.run(argv, input=stdin, capture_output=True, text=True, check=False, env=environment)
        except FileNotFoundError as error:
            raise TrialError(f"{argv[0]} is not installed: {error}") from error
        if done.returncode != 0:
            raise TrialError(f"`{' '.join(argv)}` exited with code {done.returncode}:\n{done.stderr}{done.stdout}")
        return done.stdout


def main(argv: Iterable[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="python -m federation.trial", description=__doc__)
    parser.add_argument("name", nargs="?", default="demo")
    parser.add_argument("--hosts", type=int, default=0, help="control plane machines: 1 or 3, or 0 for this machine")
    flags = parser.parse_args(None if argv is None else list(argv))
    began = monotonic()
    trial = Trial(
        name=flags.name,
        hosts=flags.hosts,
        tell=lambda line: print(f"{monotonic() - began:6.1f} s  {line}", flush=True),  # noqa: T201
    )
    try:
        trial.up()
        address, port = trial.name_servers()[0]
        for line in (
            trial.kubectl("get", "clusters").rstrip(),
            "",
            trial.kubectl("get", "pods", "-o", "wide").rstrip(),
            "",
            export_command("KUBECONFIG", trial.kubeconfig),
            "",
            f"{trial.service_name} is served by the name server at {address} port {port}.",
            f"`federate ui {trial.name}` prints the dashboard URL and a token.",
        ):
            print(line)  # noqa: T201
    except TrialError as error:
        sys.stderr.write(f"Error: {error}\n")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
