"""
Benchmark bringing back a dropped table of PostgreSQL, three times from a recovery point. `--full` adds the bucket.

HANSE_DATABASE_GB is the size of the database, by default 5. That needs 45 GB besides the 15 % of the disk that a
kubelet keeps free. On a large disk that is nearly full, run it through tests/machines/scratch_disk.py.
"""

import itertools
import json
import os
import re
import shlex
import statistics
import time

from cluster.machinery.timestamps import parse_time
from tests.bench.figures import Figures
from tests.bench.recovery import database
from tests.bench.recovery.database import Commit, query
from tests.bench.recovery.sites import NAME, Sites, application, running_sites, wait_for

NAMESPACE = "bank"
IN_NAMESPACE = f"--namespace={NAMESPACE}"
NOTICED_SECONDS, REPEATED_SECONDS = 300, 45


def measure(figures: Figures) -> None:
    gigabytes = float(os.environ.get("HANSE_DATABASE_GB", "5"))
    with running_sites() as sites:
        accident = Accident(sites, gigabytes)
        measure_points(figures, accident, f"{gigabytes:g} GB")
        if figures.full:
            for claim in sites.east.kubectl("get", "pvc", IN_NAMESPACE, "-oname").split():
                if "-before-" in claim:
                    sites.east.kubectl("delete", claim, IN_NAMESPACE)
            backup = accident.back_up()
            accident.schedule_backups("@every 24h")
            figures.add(f"{gigabytes:g} GB: from the bucket", accident.restore("--backup", backup), "s")


def measure_points(figures: Figures, accident: "Accident", title: str) -> None:
    """Go back to one point three times. The client writes before each, so the stop and the last copy have work."""
    accident.drop_table(NOTICED_SECONDS)
    runs = [measure_restore(figures, accident, f"{title}, run 1")]
    figures.add(f"{title}: writes lost before the drop", accident.lost_seconds(), "s")
    for run in (2, 3):
        accident.drop_table_again(REPEATED_SECONDS)
        runs.append(measure_restore(figures, accident, f"{title}, run {run}"))
    figures.add(f"{title}: from a recovery point, median", statistics.median(runs), "s")


def measure_restore(figures: Figures, accident: "Accident", title: str) -> float:
    """Add the duration, its estimate and that of each stage. Return the duration."""
    with accident.sites.watching(NAMESPACE) as states:
        seconds = accident.restore("--at", accident.time)
    figures.add(f"{title}: from a recovery point", seconds, "s")
    figures.add(f"{title}: estimate", int(re.search(r"takes about (\d+) s", accident.output)[1]), "s")
    stages = itertools.groupby([*states, (time.time(), {})], lambda each: each[1].get("operation", {}).get("stage"))
    for (stage, began), (_, ended) in itertools.pairwise((stage, next(seen)[0]) for stage, seen in stages):
        if stage:
            figures.add(f"{title}: stage {stage}", ended - began, "s")
    return seconds


class Accident:
    """A protected database in `east` that loses its table `orders`. Backups run only when they are asked for."""

    def __init__(self, sites: Sites, gigabytes: float, others: str = "") -> None:
        self.sites, self.time, self._dropped, self._commits = sites, "", 0.0, list[Commit]()
        sites.federation.kubectl("create", "namespace", NAMESPACE)
        manifests = application(sites, ", warmStandby: {}") + database.manifests("instant", gigabytes) + others
        self.kubectl("apply", "-f", "-", stdin=manifests)
        self.endpoint = sites.east.address, int(self.kubectl("get", "service/db", "-ojsonpath={..nodePort}"))
        wait_for(lambda: "data-db-0" in self.state().get("backup", {}).get("claims", ()), "there is a backup")
        self.schedule_backups("")
        self.kubectl("rollout", "status", "statefulset/db", "--timeout=180s")
        wait_for(self._answers, "the database answers")
        self._rows = database.load(self.endpoint, gigabytes)
        query(self.endpoint, "CREATE TABLE orders AS SELECT * FROM accounts LIMIT 50000")
        self.wait_for_copy()

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        return self.sites.federation.kubectl(*arguments, IN_NAMESPACE, stdin=stdin)

    def data(self, verb: str, *options: str) -> str:
        return self.sites.federate("data", verb, "db", IN_NAMESPACE, f"--federation={NAME}", *options)

    def state(self) -> dict:
        time.sleep(1)
        part = json.loads(self.kubectl("get", "protectedapplications", "-ojsonpath={..status.parts[0]}") or "{}")
        return part.get("readings", {}) | part.get("facts", {})

    def schedule_backups(self, schedule: str) -> None:
        patch = {"spec": {"suspend": not schedule, "schedule": schedule or "@every 24h"}}
        self.kubectl("patch", "backupschedule/db", "--type=merge", f"--patch={json.dumps(patch)}")

    def back_up(self) -> str:
        began = time.time()
        self.schedule_backups("@every 10s")
        wait_for(lambda: parse_time(self.state()["backup"]["time"]).timestamp() > began, "there is a new backup")
        self.schedule_backups("")
        return self.state()["backup"]["name"]

    def wait_for_copy(self) -> None:
        began = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        wait_for(lambda: self.sites.copy_time(NAMESPACE) > began or time.sleep(1), "the standby has a new copy")

    def _answers(self) -> bool:
        try:
            return bool(query(self.endpoint, "SELECT 1"))
        except OSError:
            return False

    def has_table(self) -> bool:
        wait_for(self._answers, "the database answers")
        return query(self.endpoint, "SELECT count(*) FROM pg_tables WHERE tablename = 'orders'") == ["1"]

    def drop_table(self, noticed_seconds: float) -> None:
        """A client writes from 70 seconds before the drop until it is noticed."""
        with database.writing(self._rows, self.endpoint) as self._commits:
            time.sleep(70)
            self._dropped = int(time.time())
            self.time = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(self._dropped))
            query(self.endpoint, "DROP TABLE orders")
            time.sleep(noticed_seconds)

    def drop_table_again(self, noticed_seconds: float) -> None:
        query(self.endpoint, "DROP TABLE orders")
        with database.writing(self._rows, self.endpoint):
            time.sleep(noticed_seconds)

    def restore(self, *options: str) -> float:
        """Return the seconds from the start of the command until the table can be read."""
        began = time.time()
        self.output = self.data("restore", *options)
        assert self.has_table()
        seconds = time.time() - began
        print(self.output)
        assert query(self.endpoint, "SELECT count(*) FROM orders") == ["50000"]
        return seconds

    def undo(self) -> None:
        command = shlex.split(self.output.split("to undo this, run `")[1].partition("`")[0])
        print(self.sites.federate(*command[1:], f"--federation={NAME}"))

    def missing(self) -> list[Commit]:
        stored = set(map(int, query(self.endpoint, "SELECT number FROM commits")))
        return [commit for commit in self._commits if commit.number not in stored]

    def lost_seconds(self) -> float:
        """The database must have all commits until some time before the drop, and no later one."""
        missing = self.missing()
        assert missing == self._commits[-len(missing) :]
        assert missing[0].time < self._dropped + 1
        return self._dropped - missing[0].time
