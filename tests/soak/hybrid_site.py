"""The hosts of a cluster whose master is a local machine, and whose worker is an emulated virtual machine."""

import asyncio
import contextlib
import dataclasses
import ipaddress
import json
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from inventory.sources.nspawn import local_cluster
from provisioner.machines.nspawn import NspawnMachines
from provisioner.machines.subnets import choose_subnet
from provisioner.state import ClusterHome
from tests.machines.conftest import WEB, Done, KubectlUser, Operator, run
from tests.soak import virtual_machine
from tests.soak.virtual_machine import VirtualMachine
from tests.waiting import eventually

NAME = "hybrid"
EMULATED = 900
"""Timeout in seconds for anything that the emulated machine has to do."""
KUBEPODS = "/sys/fs/cgroup/kubepods.slice"


@dataclasses.dataclass
class Site(KubectlUser):
    """The operator, the virtual machine, and inventories without and with it."""

    operator: Operator
    vm: VirtualMachine
    master_only: Path
    both: Path
    kubectl_timeout = 2 * EMULATED

    def provision(self, *arguments: str) -> Done:
        return self.operator.provision(*arguments, timeout=2 * EMULATED)

    @property
    def kubeconfig(self) -> Path:
        return ClusterHome(self.operator.home, NAME).kubeconfig

    def findings(self) -> dict[str, Any]:
        """Run preflight, and return the findings for the virtual machine by check id."""
        done = self.provision("preflight", NAME, f"--inventory={self.both}", "--accept-new-host-keys", "--json")
        events = [json.loads(line) for line in done.out.splitlines()]
        assert events[-1]["event"] == "checked", done.out + done.err
        return {event["check"]: event for event in events if event["event"] == "finding" and event["host"] == "vm"}

    def start(self, name: str, container: dict[str, Any] | None = None, **spec: Any) -> None:
        """Create a Pod, by default on the virtual machine, and wait until it is ready."""
        containers = [{"name": "main", "image": WEB, **(container or {})}]
        spec = {"nodeName": "vm", "terminationGracePeriodSeconds": 1, "containers": containers, **spec}
        manifest = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
        self.kubectl("create", "-f-", stdin=json.dumps(manifest))
        self.kubectl("wait", "--for=condition=Ready", f"pod/{name}", f"--timeout={EMULATED}s")

    def pod(self, name: str) -> Any:
        return json.loads(self.kubectl("get", "pod", name, "-ojson"))

    def exec(self, pod: str, script: str) -> str:
        return self.kubectl("exec", pod, "--", "sh", "-c", script).strip()

    def cgroup(self, pod: str) -> str:
        uid = self.pod(pod)["metadata"]["uid"].replace("-", "_")
        return self.vm.shell(f"find {KUBEPODS} -name '*pod{uid}.slice'").strip()


@contextlib.contextmanager
def running_site(operator: Operator, packages: tuple[str, ...] = virtual_machine.PACKAGES) -> Iterator[Site]:
    home = operator.home.with_name(f"{operator.home.name}-vm")
    hosts = ClusterHome(home, f"{NAME}-hosts")
    subnet = choose_subnet(("10.96.0.0/16", "10.244.0.0/16"))
    machines = NspawnMachines(hosts, subnet, share_releases=False)

    def remove() -> None:
        asyncio.run(machines.destroy(print))
        shutil.rmtree(home, ignore_errors=True)

    root = virtual_machine.ensure_root(operator.home / "cache", packages)
    remove()  # what an interrupted run left
    home.mkdir()
    (home / "cache").symlink_to(operator.home / "cache")
    try:
        [master] = local_cluster(hosts.name, 1, subnet, str(hosts.ssh_key)).hosts
        asyncio.run(machines.create([master], print))
        bridge = json.loads(run(["ip", "-json", "route", "get", master.address]).out)[0]["dev"]
        network = ipaddress.ip_network(subnet)
        address, gateway = str(network[100]), str(network[1])
        inventory = f"ssh: {{key: {hosts.ssh_key}}}\nhosts:\n  - {{name: master, address: {master.address}}}\n"
        (home / "master.yaml").write_text(inventory)
        (home / "both.yaml").write_text(f"{inventory}  - {{name: vm, address: {address}}}\n")
        with virtual_machine.booted(
            root, home, bridge=bridge, address=address, gateway=gateway, key=hosts.ssh_key
        ) as vm:
            eventually(lambda: vm.try_shell("true").returncode == 0, "SSH on the virtual machine", EMULATED)
            vm.shell("systemctl is-system-running --wait")
            yield Site(dataclasses.replace(operator, home=home), vm, home / "master.yaml", home / "both.yaml")
    finally:
        remove()
