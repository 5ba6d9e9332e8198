"""A cluster of emulated virtual machines on a real libvirtd. The tests share the cluster and run in file order."""

import dataclasses
import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from provisioner.state import ClusterHome
from tests.hypervisors.libvirtd import Libvirtd, running_libvirtd
from tests.machines.conftest import BIN, Done, Operator, operator as operator, run
from tests.soak.cloud_image import ensure_cloud_image
from tests.waiting import eventually

EMULATED = 3600
"""Timeout in seconds for anything that the emulated machines have to do."""
pytestmark = pytest.mark.timeout(2 * EMULATED)
NAME = "virt"
SLOW_MASTER = """
control_plane:
  extra_args:
    controller_manager: {leader-elect-lease-duration: 90s, leader-elect-renew-deadline: 60s}
"""


@dataclasses.dataclass
class Site:
    """An operator who works on the hypervisor."""

    operator: Operator
    libvirtd: Libvirtd
    image: Path

    @property
    def env(self) -> dict[str, str]:
        return {**os.environ, **self.operator.env, "LIBVIRT_DEFAULT_URI": self.libvirtd.uri}

    def run(self, *argv: str) -> Done:
        return run([*self.libvirtd.in_network, *argv], env=self.env | self.operator.kubectl_env, timeout=EMULATED)

    def provision(self, *arguments: str) -> None:
        """The output is not captured, so that `pytest -s` shows the progress."""
        argv = [*self.libvirtd.in_network, BIN / "provision", *arguments]
        subprocess.run(argv, env=self.env, stdin=subprocess.DEVNULL, timeout=EMULATED, check=True)

    def ready_nodes(self) -> dict[str, str]:
        """Return the boot ID of each ready Node; nothing while the API is down."""
        kubeconfig = ClusterHome(self.operator.home, NAME).kubeconfig
        done = self.run(self.operator.kubectl_binary, f"--kubeconfig={kubeconfig}", "get", "--raw=/api/v1/nodes")
        return {
            node["metadata"]["name"]: node["status"]["nodeInfo"]["bootID"]
            for node in (json.loads(done.out)["items"] if done.code == 0 else ())
            if any(
                (condition["type"], condition["status"]) == ("Ready", "True")
                for condition in node["status"]["conditions"]
            )
        }


@pytest.fixture(scope="module")
def site(operator: Operator) -> Iterator[Site]:
    # The hypervisor's network has no route to the package mirrors, so the image and the release are built first.
    image = ensure_cloud_image(operator.home / "cache")
    built = run([sys.executable, "-m", "provisioner.bundle"], env=operator.env, timeout=EMULATED)
    assert built.code == 0, built.err
    with running_libvirtd() as libvirtd:
        home = libvirtd.folder / "home"
        home.mkdir()
        (home / "cache").symlink_to(operator.home / "cache")
        yield Site(dataclasses.replace(operator, home=home), libvirtd, image)


def test_a_cluster_is_created(site: Site, tmp_path: Path) -> None:
    inventory = tmp_path / "inventory.yaml"
    inventory.write_text(SLOW_MASTER)
    machines = ("--provider=libvirt", f"--image={site.image}", "--instance-type=1cpu-2gb")

    site.provision("cluster", NAME, *machines, f"--inventory={inventory}")

    [domain] = site.libvirtd.virsh("list", "--name").split()
    assert "<domain type='qemu'" in site.libvirtd.virsh("dumpxml", domain)
    assert list(site.ready_nodes()) == [f"{NAME}-1"]


def test_the_cluster_passes_verify(site: Site) -> None:
    site.provision("verify", NAME)


def test_a_pool_node_joins(site: Site) -> None:
    site.provision("pools", "add", NAME, "extra", "--nodes=1")

    assert len(site.ready_nodes()) == len(site.libvirtd.virsh("list", "--name").split()) == 2


def test_the_cluster_survives_a_reboot_of_all_machines(site: Site) -> None:
    boots = set(site.ready_nodes().values())

    for domain in site.libvirtd.virsh("list", "--name").split():
        site.libvirtd.virsh("reboot", domain)

    def have_rebooted() -> bool:
        time.sleep(10)  # each TLS handshake takes CPU time from the booting master
        return len(set(site.ready_nodes().values()) - boots) == 2

    eventually(have_rebooted, "both Nodes to be ready again", EMULATED)
    site.provision("verify", NAME)


def test_destroy_leaves_nothing(site: Site) -> None:
    site.provision("destroy", NAME, "--purge", "--yes")

    assert site.libvirtd.everything() == []
    assert "virbr" not in site.run("sh", "-c", "ip link; iptables-save").out
