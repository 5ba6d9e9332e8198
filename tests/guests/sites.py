"""A cluster on guests, and the Pods that its tests start."""

import contextlib
import json
import pathlib
from collections.abc import Iterator
from typing import Any

from tests.guests.machines import GUEST
from tests.machines.conftest import WEB, Operator, run
from tests.machines.sites import MINIMAL_DEBIAN_13, Site, site_of
from tests.waiting import eventually

BOOT_ID = "cat /proc/sys/kernel/random/boot_id"
KUBEPODS = "/sys/fs/cgroup/kubepods.slice"
MASTER, WORKER = {"roles": ["control_plane", "etcd", "node"]}, {"roles": ["node"]}


class GuestSite(Site):
    """Its hosts are n0, n1 and so on."""

    def must(self, *arguments: str) -> str:
        """Run `provision`, and return its output."""
        done = self.operator.provision(*arguments)
        assert done.code == 0, done.err + done.out
        return done.out

    def attempt(self, *arguments: str) -> str:
        """Run `provision`, and return its output if it has failed, or else ""."""
        done = self.operator.provision(*arguments, timeout=1200)
        return f"{done.out}{done.err}exit code {done.code}" if done.code else ""

    def wait_for_nodes(self) -> None:
        """Wait until every kubelet has reported since the last boot of its host that it is ready."""
        boot_ids = [self.hosts.sh(number, BOOT_ID).strip() for number in range(len(self.hosts.spec.hosts))]
        template = '{range .items[*]}{.status.nodeInfo.bootID}={.status.conditions[?(@.type=="Ready")].status} {end}'

        def reported() -> list[str]:
            return self.try_kubectl("get", "nodes", f"-ojsonpath={template}", "--request-timeout=5s").out.split()

        eventually(lambda: reported() == [f"{boot_id}=True" for boot_id in boot_ids], "the nodes are ready", 240)

    def wait_until_healthy(self) -> Any:
        """Return the report of `provision status` once it finds no fault."""

        def report() -> Any:
            done = self.operator.provision("status", self.name, "--hosts", "--json")
            print(done.out[-3000:] if done.code else "", end="")
            return done.code == 0 and json.loads(done.out.splitlines()[-1])

        return eventually(report, "the cluster is healthy", 120)

    def start(self, name: str, container: dict[str, Any] | None = None, *, wait: bool = True, **spec: Any) -> None:
        """Create a Pod, by default on the last host, and wait until it is ready."""
        containers = [{"name": "main", "image": WEB, **(container or {})}]
        node = f"n{len(self.hosts.spec.hosts) - 1}"
        spec = {"nodeName": node, "terminationGracePeriodSeconds": 1, "containers": containers, **spec}
        manifest = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
        self.kubectl("create", "-f-", stdin=json.dumps(manifest))
        if wait:
            self.kubectl("wait", "--for=condition=Ready", f"pod/{name}", "--timeout=200s")

    def exec(self, pod: str, script: str) -> str:
        return self.kubectl("exec", pod, "--", "sh", "-c", script).strip()

    def cgroup(self, pod: str) -> str:
        """Return the directory of the cgroup of a Pod on the last host."""
        uid = self.get("pod", pod)["metadata"]["uid"].replace("-", "_")
        return self.hosts.sh(-1, f"find {KUBEPODS} -name '*pod{uid}.slice'").strip()


@contextlib.contextmanager
def guest_site(
    operator: Operator, name: str, count: int, folder: pathlib.Path, containers: int = 0
) -> Iterator[GuestSite]:
    """
    Yield `count` guests on which nothing is installed. They are numbered after the `containers`.

    At the end, `folder` gets the journal of each host, because the disks are deleted.
    """
    with site_of(operator, name, [MINIMAL_DEBIAN_13] * containers + [GUEST] * count, folder) as site:
        try:
            yield GuestSite(**vars(site))
        finally:
            for number in range(containers + count):
                done = run([*site.hosts.ssh(number), "-oConnectTimeout=5", "journalctl -oshort-precise"])
                (folder / f"n{number}.log").write_text(done.out + done.err)
