"""Clusters with a maintenance window and an application, for tests that only watch once the window has opened."""

import contextlib
import json
import pathlib
import time
from collections.abc import Iterator
from typing import Any

from cluster.machinery.objects import annotations_of
from cluster.maintenance.permission import NAME, NAMESPACE, STOPPED
from cluster.maintenance.records import Progress, progress_in
from tests.machines.conftest import KEEP, WEB, KubectlUser, Operator, run
from tests.machines.package_archive import open_window
from tests.machines.used_hosts import without_greeting
from tests.waiting import eventually


class Maintained(KubectlUser):
    def __init__(self, operator: Operator, name: str, key: pathlib.Path | None = None) -> None:
        self.operator, self.name, self.home = operator, name, operator.home / "clusters" / name
        self.kubeconfig, self._key = self.home / "kubeconfig", key or self.home / "ssh/id_ed25519"
        self.addresses = {host["name"]: host["address"] for host in self.status()["hosts"]}

    def provision(self, *arguments: str) -> str:
        done = self.operator.provision(*arguments)
        assert done.code == 0, done.err + done.out
        return done.out

    def status(self) -> Any:
        return json.loads(self.operator.provision("status", self.name, "--json").out.splitlines()[-1])

    def ssh(self, host: str) -> list[str]:
        known = f"-oUserKnownHostsFile={self.home / 'known_hosts'}"
        return ["ssh", "-i", str(self._key), known, f"root@{self.addresses[host]}"]

    def on_hosts(self, script: str, without: str = "", only: str = "") -> list[str]:
        names = [name for name in self.addresses if name != without and only in ("", name)]
        results = [run([*self.ssh(name), "sh", "-s"], stdin=script) for name in names]
        assert not [done.err for done in results if done.code]
        return [without_greeting(done.out) for done in results]

    def deploy(self) -> None:
        """Run two replicas, of which a budget keeps one."""
        self.kubectl("create", "deployment", "web", f"--image={WEB}", "--replicas=2")
        self.kubectl("create", "poddisruptionbudget", "web", "--selector=app=web", "--min-available=1")
        self.kubectl("rollout", "status", "deployment/web", "--timeout=200s")

    def set_window(self, folder: pathlib.Path, *, is_open: bool = True) -> None:
        """Open a new window, or remove the setting."""
        inventory = json.loads(self.provision("inventory", self.name, "--json").splitlines()[-1])
        inventory.pop("maintenance_window", None)
        (path := folder / "inventory.yaml").write_text(
            json.dumps(inventory | ({"maintenance_window": open_window()} if is_open else {}))
        )
        self.provision("cluster", self.name, f"--inventory={path}")

    def wait_for_end(self) -> Progress:
        """Return the progress when the window has finished."""

        def finished() -> Progress | None:
            time.sleep(5)
            done = self.try_kubectl("get", "configmap", NAME, "-n", NAMESPACE, "-ojson", "--request-timeout=5s")
            if done.code:  # the only master reboots
                return None
            stored = json.loads(done.out)
            assert STOPPED not in annotations_of(stored), stored
            progress = progress_in(stored)
            return progress if progress.opened_at and not progress.is_active else None

        return eventually(finished, "the window has finished", 400 * (1 + len(self.addresses)))


@contextlib.contextmanager
def local_cluster(operator: Operator, name: str, nodes: int, *options: str) -> Iterator[Maintained]:
    try:
        done = operator.provision("cluster", name, f"--nodes={nodes}", *options, timeout=900)
        assert done.code == 0, done.err + done.out
        yield Maintained(operator, name)
    finally:
        if not KEEP:
            operator.provision("destroy", name, "--purge")
