"""
Benchmark what the protection of many applications costs, idle and writing, and how long they take to fail over.

Each is one Pod with one claim, under `federate protect`. HANSE_APPLICATIONS has the numbers, by default "1 5 50".
"""

import concurrent.futures
import json
import os
import time

from cluster.machinery.timestamps import parse_time
from tests.bench.figures import Figures, machine_cpu_seconds
from tests.bench.recovery.sites import NAME, Sites, running_sites, wait_for
from tests.s3_server import ENVIRONMENT
from tests.soak.guestbook import Site
from tests.soak.postgresql import IMAGE

SETTLE_SECONDS, MEASURED_SECONDS = 15, 60
_SCRIPT = """
use IO::Handle;
$SIG{TERM} = sub { exit };
while (1) {
  sleep 5 until -e "/tmp/write";
  open(F, ">>", "/data/log"); print F time; F->flush; F->sync; close F;
  select(undef, undef, undef, 0.1);
}
"""


def _manifest() -> str:
    container = {"name": "app", "image": IMAGE, "command": ["perl", "-e", _SCRIPT]}
    pod = {"containers": [{**container, "volumeMounts": [{"name": "data", "mountPath": "/data"}]}]}
    claim = {
        "storageClassName": "instant",
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "64Mi"}},
    }
    spec = {
        "selector": {"matchLabels": {"app": "app"}},
        "template": {"metadata": {"labels": {"app": "app"}}, "spec": pod},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
    }
    return json.dumps({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "app"}, "spec": spec})


def measure(figures: Figures) -> None:
    """A cost is the difference from the same Pods before they were protected."""
    counts, done = sorted(map(int, os.environ.get("HANSE_APPLICATIONS", "1 5 50").split())), 0
    namespaces = [f"app-{number}" for number in range(counts[-1])]
    with running_sites() as sites:
        os.environ.update(ENVIRONMENT)
        for namespace in namespaces:
            sites.east.kubectl("create", "namespace", namespace)
            sites.east.kubectl("create", "-n", namespace, "-f-", stdin=_manifest())
        wait_for(lambda: len(_start_times(sites.east)) == len(namespaces), "all Pods run")
        unprotected = {is_writing: _cost(sites, namespaces[: counts[-1] * is_writing]) for is_writing in (False, True)}
        writing = (unprotected[True][0] - unprotected[False][0]) / len(namespaces)
        for count in counts:
            _protect(sites, namespaces[done:count])
            (cpu, writes), done = _cost(sites, []), count
            figures.add(f"{count} idle: CPU for each", (cpu - unprotected[False][0]) / count, "% of a core")
            figures.add(f"{count} idle: writes to etcd in all", writes - unprotected[False][1], "a minute")
            cpu, _ = _cost(sites, namespaces[:count])
            figures.add(
                f"{count} writing: CPU for each", (cpu - unprotected[False][0]) / count - writing, "% of a core"
            )
        sites.power("kill", sites.east)
        lost = time.time()
        wait_for(lambda: len(_start_times(sites.west)) == len(namespaces), "all Pods run in the standby")
        for title, choose in (("first", min), ("last", max)):
            figures.add(f"{done}: from a power loss to the {title} Pod", choose(_start_times(sites.west)) - lost, "s")


def _protect(sites: Sites, namespaces: list[str]) -> None:
    def protect(namespace: str) -> None:
        sites.federate("protect", namespace, f"--bucket={sites.repository}", f"--federation={NAME}")

    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        protect(namespaces[0])
        list(pool.map(protect, namespaces[1:]))


def _start_times(site: Site) -> list[float]:
    time.sleep(1)
    pods = site.get("pods", "--all-namespaces", "--selector=app=app")["items"]
    own = (pod for pod in pods if pod["metadata"]["namespace"].removeprefix("app-").isdecimal())  # not a drill's
    states = (status["state"] for pod in own for status in pod["status"].get("containerStatuses", ()))
    return [parse_time(state["running"]["startedAt"]).timestamp() for state in states if "running" in state]


def _cost(sites: Sites, writers: list[str]) -> tuple[float, float]:
    """Return the machine's CPU use in percent of a core, and the writes a minute to the three stores."""

    def revisions() -> int:
        apis = sites.federation, sites.east, sites.west
        return sum(
            int(json.loads(api.kubectl("get", "--raw=/api/v1/namespaces?limit=1"))["metadata"]["resourceVersion"])
            for api in apis
        )

    for namespace in writers:
        sites.east.kubectl("exec", "app-0", "-n", namespace, "--", "touch", "/tmp/write")
    time.sleep(SETTLE_SECONDS)
    first, before = revisions(), machine_cpu_seconds()
    time.sleep(MEASURED_SECONDS)
    cpu, writes = machine_cpu_seconds() - before, revisions() - first
    for namespace in writers:
        sites.east.kubectl("exec", "app-0", "-n", namespace, "--", "rm", "/tmp/write")
    return 100 * cpu / MEASURED_SECONDS, 60 * writes / MEASURED_SECONDS
