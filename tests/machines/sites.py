"""Plain hosts on which a test provisions a cluster from an inventory."""

import asyncio
import contextlib
import dataclasses
import json
import pathlib
import uuid

import yaml

from inventory.sources.nspawn import local_cluster
from provisioner.machines.base_image import REQUIRED_PACKAGES, BaseImage
from provisioner.machines.nspawn import NspawnMachines
from provisioner.machines.subnets import choose_subnet
from provisioner.state import ClusterHome
from tests.machines.conftest import KubectlUser, Operator
from tests.machines.plain_hosts import Hosts
from tests.waiting import eventually


@dataclasses.dataclass
class Site(KubectlUser):
    """An operator with plain hosts and a directory for the inventory and its files."""

    name: str
    operator: Operator
    hosts: Hosts
    folder: pathlib.Path

    def address(self, number):
        return self.hosts.spec.hosts[number].address

    def provision(self, inventory, *options, code=0):
        hosts = [
            {"name": f"n{number}", "address": self.address(number), **host}
            for number, host in enumerate(inventory["hosts"])
        ]
        document = {**inventory, "name": self.name, "ssh": {"key": str(self.hosts.home.ssh_key)}, "hosts": hosts}
        path = self.folder / "cluster.yaml"
        path.write_text(yaml.safe_dump(document))
        done = self.operator.provision(
            "cluster", f"--inventory={path}", "--accept-new-host-keys", "--no-merge", *options
        )
        assert done.code == code, done.err + done.out
        return done.out + done.err

    @property
    def kubeconfig(self):
        return self.operator.home / "clusters" / self.name / "kubeconfig"

    def create_pod(self, image, pull="Never", node="n1", **spec):
        name = f"pod-{uuid.uuid4().hex[:8]}"
        containers = [{"name": "main", "image": image, "imagePullPolicy": pull}]
        spec = {"nodeName": node, "terminationGracePeriodSeconds": 0, "containers": containers, **spec}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
        self.kubectl("create", "-f", "-", stdin=json.dumps(pod))
        return name

    def outcome(self, pod):
        """Return `Running`, or the message of the failed pull."""

        def settled():
            status = self.get("pod", pod)["status"]
            waiting = status.get("containerStatuses", [{}])[0].get("state", {}).get("waiting", {})
            return "Running" if status["phase"] == "Running" else "Image" in waiting.get("reason", "") and str(waiting)

        return eventually(settled, f"{pod} runs or cannot get its image", timeout=120)

    def pull(self, image):
        pod = self.create_pod(image, "Always")
        outcome = self.outcome(pod)
        self.kubectl("delete", "pod", pod, "--wait=false")
        return outcome

    def user_of(self, token):
        """Return the user that a token authenticates, or None."""
        review = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token}}
        status = json.loads(self.kubectl("create", "-o", "json", "-f", "-", stdin=json.dumps(review)))["status"]
        return status["user"] if status.get("authenticated") else None

    def rejection(self, *arguments):
        """Return the error for an object to create; empty if the apiserver admits it."""
        done = self.try_kubectl(*arguments, "--dry-run=server")
        return done.err if done.code else ""

    def command_line(self, number, unit):
        return self.hosts.sh(number, f"tr '\\0' ' ' < /proc/$(systemctl show -P MainPID {unit})/cmdline")


@contextlib.contextmanager
def plain_site(operator, name, count, folder):
    home = ClusterHome(operator.home, f"{name}-hosts")

    def remove():
        operator.provision("destroy", name, "--purge", "--forget-unreachable")
        asyncio.run(NspawnMachines(home, "10.89.255.0/24").destroy(print))  # uses the journal, not the subnet
        home.remove()

    remove()
    subnet = choose_subnet(("10.96.0.0/16", "10.244.0.0/16"))
    spec = local_cluster(name, count, subnet, str(home.ssh_key))
    try:
        # Debian 12's crun is too old for containerd 2.
        machines = NspawnMachines(home, subnet, share_releases=False, image=BaseImage("trixie", REQUIRED_PACKAGES))
        asyncio.run(machines.create(spec.hosts, print))
        hosts = Hosts(spec, machines, home)
        for number in range(count):
            hosts.await_boot(number)
        yield Site(name, operator, hosts, folder)
    finally:
        remove()
