"""
Benchmark a warm standby, a failover and a move of PostgreSQL, and the same move with restic and with rsync.

HANSE_RECOVERY_GB has the sizes, by default "0.5 5". It needs about eight times their sum on the disk.
"""

import contextlib
import datetime as dt
import itertools
import json
import os
import time
from collections.abc import Iterator

from tests.bench.figures import Figures, machine_cpu_seconds
from tests.bench.recovery import database
from tests.bench.recovery.database import Commit, longest_gap, query
from tests.bench.recovery.sites import NAME, RSYNC_IMAGE, Sites, application, note, running_sites, wait_for
from tests.soak.guestbook import Site

WINDOW_SECONDS = 25
"""The length of each observation of the steady state, which is five of the standby's default intervals."""
_RSYNC_POD = """
apiVersion: v1
kind: Pod
metadata: {name: rsync}
spec:
  hostNetwork: true
  terminationGracePeriodSeconds: 0
  containers:
  - name: rsync
    image: %(image)s
    command:
    - sh
    - -c
    - |
      printf 'uid = 0\\ngid = 0\\n[data]\\npath = /data\\nread only = no\\n' > /tmp/conf
      exec rsync --daemon --no-detach --config=/tmp/conf --port=8730
    volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data-db-0}}]
"""
_RSYNC_CLAIM = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data-db-0}
spec: {storageClassName: local, accessModes: [ReadWriteOnce], resources: {requests: {storage: %dGi}}}
---
"""
_RSYNC_NODE_PORT = 30432


def measure(figures: Figures) -> None:
    sizes = [float(size) for size in os.environ.get("HANSE_RECOVERY_GB", "0.5 5").split()]
    with running_sites() as sites:
        cases = [_Case(sites, figures, number, size) for number, size in enumerate(sizes)]
        for case in cases:
            case.measure_instant_copies()
        for case in reversed(cases):
            case.measure_rsync()
            case.measure_restic()


def _timestamp(text: str) -> float:
    return dt.datetime.fromisoformat(text).timestamp()


def _received_bytes(site: Site) -> int:
    interface = "$(ip -o route show default | awk '{print $5}')"
    return int(site.shell(f"cat /sys/class/net/{interface}/statistics/rx_bytes"))


class _Case:
    """One database, which is in `east` between the measurements."""

    def __init__(self, sites: Sites, figures: Figures, number: int, gigabytes: float) -> None:
        self._sites, self._figures, self._gigabytes = sites, figures, gigabytes
        self._namespace, self._port, self._rows = f"bank-{number}", 0, 0

    def _add(self, name: str, value: float, unit: str) -> None:
        self._figures.add(f"{self._gigabytes:g} GB: {name}", value, unit)

    def _kubectl(self, *arguments: str, stdin: str = "") -> str:
        return self._sites.federation.kubectl(*arguments, f"--namespace={self._namespace}", stdin=stdin)

    def _at(self, site: Site) -> tuple[str, int]:
        return site.address, self._port

    def _set_standby(self, settings: object, **failover: object) -> None:
        patch = json.dumps({"spec": {"failover": {"data": {"warmStandby": settings}, **failover}}})
        self._kubectl("patch", "propagationpolicy/db", "--type=merge", f"--patch={patch}")

    @contextlib.contextmanager
    def _writing(self, *endpoints: tuple[str, int]) -> Iterator[list[Commit]]:
        endpoints = endpoints or (self._at(self._sites.east), self._at(self._sites.west))
        with database.writing(self._rows, *endpoints) as commits:
            wait_for(lambda: commits, "the client writes")
            yield commits

    def _deploy(self, states: list[tuple[float, dict]]) -> None:
        """Only the empty database is backed up, so that restic does not compete with what is measured."""
        manifests = application(self._sites) + database.manifests("instant", self._gigabytes)
        self._kubectl("apply", "-f", "-", stdin=manifests)
        self._port = int(self._kubectl("get", "service/db", "-ojsonpath={..nodePort}"))
        wait_for(lambda: states[-1][1].get("backup", {}).get("claims"), "there is a backup")
        self._kubectl("patch", "backupschedule/db", "--type=merge", '--patch={"spec":{"suspend":true}}')
        self._kubectl("rollout", "status", "statefulset/db", "--timeout=180s")
        time.sleep(2)  # until kube-proxy has the endpoint
        self._rows = database.load(self._at(self._sites.east), self._gigabytes)
        size = int(query(self._at(self._sites.east), "SELECT pg_database_size('postgres')")[0])
        self._add("size of the database", size / 1e9, "GB")

    def measure_instant_copies(self) -> None:
        east, west = self._sites.east, self._sites.west
        self._sites.federation.kubectl("create", "namespace", self._namespace)
        with self._sites.watching(self._namespace) as states:

            def wait_until_warm(site: Site, since: float) -> None:
                def is_warm() -> bool:
                    standby = states[-1][1].get("standby") or {}
                    copied = standby.get("cluster") == site.name and self._sites.copy_time(self._namespace)
                    return (copied and _timestamp(copied) > since) or time.sleep(1)

                wait_for(is_warm, f"{site.name} has a copy")

            self._deploy(states)
            with self._writing() as commits:
                cold = self._observe(commits)
                began = time.time()
                self._set_standby({})
                wait_until_warm(west, 0)
                self._add("first copy to the standby", time.time() - began, "s")
                wait_until_warm(west, time.time())
                self._report_passes(cold, self._observe(commits), states)
                self._lose_power(commits)

                began = time.time()
                self._sites.power("start", east)
                before = _received_bytes(east)
                wait_until_warm(east, began)
                self._add("way back, received by the returned site", (_received_bytes(east) - before) / 1e6, "MB")
                wait_for(lambda: "until" in states[-1][1]["unmerged"][0], "the old Pod is gone")
                self._add("move with instant copies, downtime", self._move(commits, west, east), "s")
            self._set_standby(None, tolerationSeconds=3600)  # the next case cuts the power again
            wait_for(lambda: "standby" not in states[-1][1], "the standby is removed")
        west.kubectl("delete", "persistentvolumeclaims", "--all", f"--namespace={self._namespace}")

    def _observe(self, commits: list[Commit]) -> dict[str, float]:
        """Return how the counters grow during a window, which begins after a checkpoint and has another."""
        endpoint, west = self._at(self._sites.east), self._sites.west
        query(endpoint, "CHECKPOINT")
        time.sleep(6)  # the standby gets that checkpoint's pages
        received, written = _received_bytes(west), database.written_bytes(endpoint)
        began, cpu = time.time(), machine_cpu_seconds()
        time.sleep(WINDOW_SECONDS / 2)
        query(endpoint, "CHECKPOINT")
        time.sleep(max(0, began + WINDOW_SECONDS - time.time()))
        return {
            "began": began,
            "cpu": machine_cpu_seconds() - cpu,
            "gap": longest_gap(commits, began),
            "rate": sum(commit.time > began for commit in commits) / (time.time() - began),
            "written": database.written_bytes(endpoint) - written,
            "received": _received_bytes(west) - received,
        }

    def _report_passes(self, cold: dict[str, float], warm: dict[str, float], states: list[tuple[float, dict]]) -> None:
        arrivals: dict[float, float] = {}
        for seen, state in list(states):
            if copied := (state.get("standby") or {}).get("time"):
                arrivals.setdefault(_timestamp(copied), seen)
        times = sorted(arrivals)
        ages = [
            arrivals[later] - earlier
            for earlier, later in itertools.pairwise(times)
            if 0 <= arrivals[later] - warm["began"] < WINDOW_SECONDS
        ]
        sent = warm["received"] - cold["received"]
        self._add("commits", warm["rate"], "/s")
        self._add(f"passes in {WINDOW_SECONDS} s", len(ages), "")
        self._add("CPU time of a pass", (warm["cpu"] - cold["cpu"]) / len(ages), "s")
        self._add("sent in a pass", sent / len(ages) / 1e6, "MB")
        self._add("bytes sent / bytes that the database wrote", sent / warm["written"], "")
        self._add("longest wait for a commit, with copies", warm["gap"], "s")
        self._add("longest wait for a commit, without", cold["gap"], "s")
        self._add("greatest age of the standby's copy", max(ages), "s")

    def _lose_power(self, commits: list[Commit]) -> None:
        east, west = self._sites.east, self._sites.west
        self._sites.power("kill", east)
        wait_for(lambda: commits[-1].endpoint == self._at(west), "the standby serves")
        served = next(commit.time for commit in commits if commit.endpoint == self._at(west))
        last = max(commit.time for commit in commits if commit.endpoint == self._at(east))
        (operation,) = json.loads(self._kubectl("get", "dataoperations", "-ojson"))["items"]
        note(operation["status"]["message"])
        assert "copyTime" in operation["status"]["restored"]
        lost = self._missing(commits, self._at(west))
        self._add("power loss, writes lost", last - lost[0].time if lost else 0, "s")
        # The creation time has whole seconds, so this is up to one too long.
        self._add(
            "power loss, from the decision to a commit",
            served - _timestamp(operation["metadata"]["creationTimestamp"]),
            "s",
        )
        self._add("power loss, until a commit", served - last, "s")

    def _missing(self, commits: list[Commit], endpoint: tuple[str, int]) -> list[Commit]:
        acknowledged = list(commits)
        stored = set(map(int, query(endpoint, "SELECT number FROM commits")))
        return [commit for commit in acknowledged if commit.number not in stored]

    def _downtime(self, commits: list[Commit], began: float, target: tuple[str, int]) -> float:
        wait_for(lambda: commits[-1].endpoint == target, "the target serves")
        assert not self._missing([commit for commit in commits if commit.time > began], target), "commits were lost"
        return longest_gap(commits, began)

    def _move(self, commits: list[Commit], source: Site, target: Site, *options: str) -> float:
        began = time.time()
        what = ("statefulset/db", f"--namespace={self._namespace}", f"--federation={NAME}", "--with-data")
        note(self._sites.federate("migrate", "move", *what, f"--from={source.name}", f"--to={target.name}", *options))
        return self._downtime(commits, began, self._at(target))

    def measure_restic(self) -> None:
        """A target without instant copies gets restic's passes."""
        with self._writing() as commits:
            downtime = self._move(commits, self._sites.east, self._sites.west, "--storage-class=instant=local")
        self._add("move with restic, downtime", downtime, "s")
        self._kubectl("delete", "statefulset/db")
        for site in (self._sites.east, self._sites.west):
            site.kubectl("delete", "persistentvolumeclaims", "--all", f"--namespace={self._namespace}")

    def measure_rsync(self) -> None:
        """Copy to a daemon while the database runs, stop it, copy again, and start it on the copy."""
        east, west = self._sites.east, self._sites.west
        here, there, pod = f"--namespace={self._namespace}", "--namespace=rsync", _RSYNC_POD % {"image": RSYNC_IMAGE}
        west.kubectl("create", "namespace", "rsync")
        stopped = database.manifests("local", self._gigabytes).replace("replicas: 1", "replicas: 0")
        stopped = stopped.replace("port: 5432}", f"port: 5432, nodePort: {_RSYNC_NODE_PORT}}}")
        wait_for(lambda: west.try_kubectl("get", "serviceaccount/default", there).code == 0, "the namespace is ready")
        west.allow_privileged_pods("rsync")
        east.allow_privileged_pods(self._namespace)
        west.kubectl("apply", there, "-f", "-", stdin=f"{_RSYNC_CLAIM % (self._gigabytes + 1)}{pod}---\n{stopped}")
        east.kubectl("apply", here, "-f", "-", stdin=pod)
        for site, namespace in ((east, here), (west, there)):
            site.kubectl("wait", "--for=condition=Ready", "pod/rsync", namespace, "--timeout=120s")
        rsync = f"rsync -a --numeric-ids --inplace --delete --fsync /data/ rsync://{west.address}:8730/data/"
        target = (west.address, _RSYNC_NODE_PORT)
        with self._writing(self._at(east), target) as commits:
            began = time.time()
            east.kubectl("exec", "rsync", here, "--", "sh", "-c", f"{rsync} || [ $? = 24 ]", timeout=1800)
            self._kubectl("scale", "statefulset/db", "--replicas=0")
            east.kubectl("wait", "--for=delete", "pod/db-0", here, "--timeout=120s")
            east.kubectl("exec", "rsync", here, "--", "sh", "-c", rsync, timeout=1800)
            west.kubectl("scale", "statefulset/db", "--replicas=1", there)
            self._add("move with rsync, downtime", self._downtime(commits, began, target), "s")
        self._kubectl("scale", "statefulset/db", "--replicas=1")
        east.kubectl("delete", "pod/rsync", here)
        west.kubectl("delete", "namespace", "rsync")
