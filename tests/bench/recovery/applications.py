"""
Benchmark what the protection of many applications costs, idle and writing.

Each is one Pod with one claim, under `federate protect` without its weekly drill.
HANSE_APPLICATIONS has the numbers, by default "1 5 50".
"""

import concurrent.futures
import itertools
import json
import os
import statistics
import time
from collections.abc import Sequence

from cluster.machinery.timestamps import parse_time
from tests.bench.figures import Figures, machine_cpu_seconds
from tests.bench.recovery.sites import NAME, Sites, note, running_sites, wait_for
from tests.s3_server import ENVIRONMENT
from tests.soak.guestbook import Site
from tests.soak.postgresql import IMAGE

SETTLE_SECONDS, MEASURED_SECONDS, MEASUREMENTS = 10, 15, 3
_SCRIPT = """
use IO::Handle;
$SIG{TERM} = sub { exit };
while (1) {
  sleep 5 until -e "/tmp/write";
  open(F, ">>", "/data/log"); print F time, "\\n"; F->flush; F->sync; close F;
  select(undef, undef, undef, 0.1);
}
"""


def writer_manifest(namespace: str, storage_class: str = "instant", replicas: int = 1, storage: str = "64Mi") -> str:
    """Return a StatefulSet whose Pods write ten times a second while they have the file /tmp/write."""
    container = {"name": "app", "image": IMAGE, "command": ["perl", "-e", _SCRIPT]}
    pod = {"containers": [{**container, "volumeMounts": [{"name": "data", "mountPath": "/data"}]}]}
    claim = {
        "storageClassName": storage_class,
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": storage}},
    }
    spec = {
        "replicas": replicas,
        "podManagementPolicy": "Parallel",
        "selector": {"matchLabels": {"app": "app"}},
        "template": {"metadata": {"labels": {"app": "app"}}, "spec": pod},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
    }
    metadata = {"name": "app", "namespace": namespace, "labels": {"app": "app"}}
    return json.dumps({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": metadata, "spec": spec})


def _protection(namespace: str, sites: Sites) -> list[dict]:
    """Return what docs/federation/protected-applications.md applies before the workloads."""
    clusters = {"cluster": sites.east.name, "standbys": [sites.west.name]}
    return [
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}},
        {
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"name": f"{namespace}-repository", "namespace": namespace},
            "stringData": {**ENVIRONMENT, "RESTIC_PASSWORD": "not-a-secret"},
        },
        {
            "apiVersion": "federation.hanse.io/v1beta1",
            "kind": "ProtectedApplication",
            "metadata": {"name": namespace, "namespace": namespace},
            "spec": {**clusters, "bucket": {"url": f"{sites.repository}/{namespace}"}},
        },
    ]


def measure(figures: Figures) -> None:
    """A cost is the difference from the same Pods before they were protected."""
    counts, done = sorted(map(int, os.environ.get("HANSE_APPLICATIONS", "1 5 50").split())), 0
    with running_sites() as sites:
        applications = Applications(sites, counts[-1])
        names = applications.namespaces
        all_writing, _ = applications.cost(names)
        idle, idle_writes = applications.cost([])
        writing = (all_writing - idle) / len(names)
        figures.add("0: CPU of the machine", idle, "% of a core")
        for count in counts:
            applications.protect(names[done:count])
            time.sleep(2 * SETTLE_SECONDS)  # the standby opens each new repository
            (cpu, writes), done = applications.cost([]), count
            figures.add(f"{count} idle: CPU for each", (cpu - idle) / count, "% of a core")
            figures.add(f"{count} idle: writes to etcd in all", writes - idle_writes, "a minute")
            cpu, _ = applications.cost(names[:count])
            figures.add(f"{count} writing: CPU for each", (cpu - idle) / count - writing, "% of a core")
        operations = sites.federation.get("dataoperations", "--all-namespaces")["items"]
        figures.add(f"{done}: failovers that began without need", len(operations), "")


class Applications:
    """They begin in `east`, and write nothing."""

    def __init__(self, sites: Sites, count: int, *, has_drills: bool = False) -> None:
        self.sites, self.namespaces, self._options = sites, [], [] if has_drills else ["--no-drill"]
        self.source, self.standby = sites.east, sites.west
        os.environ.update(ENVIRONMENT)
        self._numbers = itertools.count()
        self._deploy(self._add_names(count))

    def _add_names(self, count: int) -> list[str]:
        self.namespaces += (names := [f"app-{next(self._numbers)}" for _ in range(count)])
        return names

    def apply_protected(self, count: int) -> list[str]:
        """Create more applications with their protection in one command, and return their namespaces."""
        names = self._add_names(count)
        manifests = (
            each for name in names for each in (*map(json.dumps, _protection(name, self.sites)), writer_manifest(name))
        )
        self.sites.federation.kubectl("apply", "-f-", stdin="\n".join(manifests), timeout=600)
        return names

    def delete_unprotected(self) -> None:
        self.source.kubectl("delete", "namespaces", *self.namespaces, timeout=600)
        self.namespaces.clear()

    def _deploy(self, names: Sequence[str]) -> None:
        namespaces = ({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": each}} for each in names)
        for manifests in (map(json.dumps, namespaces), map(writer_manifest, names)):
            self.source.kubectl("create", "-f-", stdin="\n".join(manifests))
        self._wait_for_pods(self.source)

    def containers(self, site: Site) -> list[dict]:
        """Return the status of each running container, without those of drills."""
        pods = site.get("pods", "--all-namespaces", "--selector=app=app")["items"]
        own = (pod for pod in pods if pod["metadata"]["namespace"] in self.namespaces)
        return [
            each for pod in own for each in pod["status"].get("containerStatuses", ()) if "running" in each["state"]
        ]

    def _wait_for_pods(self, site: Site) -> list[float]:
        """Return when each has started, in whole seconds."""
        count = len(self.namespaces)
        pause = max(3, count / 6)  # each list takes CPU time from the Pods
        wait_for(lambda: len(self.containers(site)) == count or time.sleep(pause), f"{site.name} runs all")
        return [parse_time(each["state"]["running"]["startedAt"]).timestamp() for each in self.containers(site)]

    def restart(self) -> float:
        """Return the seconds in which the Pods start on their claims."""
        east = self.sites.east
        east.kubectl("delete", "statefulsets", "--all-namespaces", "--selector=app=app", "--wait=false")
        wait_for(lambda: not east.get("pods", "--all-namespaces", "--selector=app=app")["items"], "no Pod is left")
        time.sleep(SETTLE_SECONDS)
        began = time.time()
        east.kubectl("create", "-f-", stdin="\n".join(map(writer_manifest, self.namespaces)))
        return max(self._wait_for_pods(east)) - began

    def protect(self, namespaces: Sequence[str]) -> None:
        def protect(namespace: str) -> None:
            bucket = f"--bucket={self.sites.repository}"
            self.sites.federate("protect", namespace, bucket, "--share-keys", f"--federation={NAME}", *self._options)

        protect(namespaces[0])
        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            list(pool.map(protect, namespaces[1:]))

    def set_writing(self, namespaces: Sequence[str], command: str) -> None:
        """The command is `touch` or `rm`."""

        def run(namespace: str) -> None:
            self.source.kubectl("exec", "app-0", "-n", namespace, "--", command, "/tmp/write")

        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            list(pool.map(run, namespaces))

    def cost(self, writers: Sequence[str]) -> tuple[float, float]:
        """Return the machine's CPU use in percent of a core, and the writes a minute to the three stores."""

        def revisions() -> int:
            apis = self.sites.federation, self.sites.east, self.sites.west
            lists = (json.loads(api.kubectl("get", "--raw=/api/v1/namespaces?limit=1")) for api in apis)
            return sum(int(each["metadata"]["resourceVersion"]) for each in lists)

        self.set_writing(writers, "touch")
        time.sleep(SETTLE_SECONDS)
        note(f"measuring with {len(writers)} that write")
        first, began, shares = revisions(), time.monotonic(), []
        for _ in range(MEASUREMENTS):
            before = machine_cpu_seconds()
            time.sleep(MEASURED_SECONDS)
            shares.append(100 * (machine_cpu_seconds() - before) / MEASURED_SECONDS)
        writes = 60 * (revisions() - first) / (time.monotonic() - began)
        note(f"the machine used {', '.join(f'{share:.1f}' for share in shares)} % of a core")
        self.set_writing(writers, "rm")
        return statistics.median(shares), writes

    def lose_power(self, machine: int = 1) -> tuple[float, float, float]:
        """Return the seconds until the first and the last Pod run, and those of writes that the first one loses."""
        self.set_writing(self.namespaces[:1], "touch")
        time.sleep(3 * SETTLE_SECONDS)
        return self.fail_over(machine)

    def fail_over(self, machine: int = 1) -> tuple[float, float, float]:
        """Like `lose_power`, when the first application is writing already."""
        self.sites.power("kill", self.source, machine)
        ended = time.time()
        self.source, self.standby = self.standby, self.source
        started = self._wait_for_pods(self.source)
        last_write = self.source.kubectl("exec", "app-0", "-n", self.namespaces[0], "--", "tail", "-1", "/data/log")
        return min(started) - ended, max(started) - ended, ended - int(last_write)
