"""A dropped table and a deleted file come back from the nodes' points, with the manual's commands, on three hosts."""

import datetime as dt
import json
import pathlib
import re
import tempfile
import time

import pytest

from tests.bench.recovery import database
from tests.bench.recovery.sites import note
from tests.machines.conftest import WEB, operator  # noqa: F401
from tests.machines.windows import local_cluster
from tests.soak.replicated_database import CLAIM, Cluster, Database, _with_image, report_gap, wait_for

pytestmark = pytest.mark.timeout(1800)
NAME = "points"
FILES = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: {name}}}
spec: {{accessModes: [ReadWriteOnce], storageClassName: {storage_class}, resources: {{requests: {{storage: 64Mi}}}}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{name: {name}}}
spec:
  selector: {{matchLabels: {{app: {name}}}}}
  strategy: {{type: Recreate}}
  template:
    metadata: {{labels: {{app: {name}}}}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - {{name: main, image: {image}, command: [sleep, "86400"], volumeMounts: [{{name: v, mountPath: /v}}]}}
      volumes: [{{name: v, persistentVolumeClaim: {{claimName: {name}}}}}]
"""


@pytest.fixture(scope="module")
def cluster(operator):  # noqa: F811
    with tempfile.TemporaryDirectory(dir=operator.home) as folder:
        (inventory := pathlib.Path(folder, "inventory.yaml")).write_text(_with_image(operator, inventory.parent))
        with local_cluster(operator, NAME, 3, "--masters=1", f"--inventory={inventory}") as site:
            yield Cluster(site)


class Shop:
    """A namespace, and the manual's commands for it."""

    def __init__(self, cluster, folder, namespace):
        self.site, self.namespace = cluster.site, namespace
        self.terminal = self.site.operator.terminal(folder, {r"\bdev\b": NAME, r"\bshop\b": namespace})
        self.terminal.environment |= {"KUBECONFIG": str(self.site.home / "kubeconfig"), "RESTIC_PASSWORD": "secret"}
        assert (self.site.home / "kubeconfig").is_file()

    def add(self, name, storage_class):
        manifests = FILES.format(name=name, storage_class=storage_class, image=WEB)
        self.site.kubectl("-n", self.namespace, "apply", "-f-", stdin=manifests)

    def sh(self, name, script, namespace=""):
        self.site.kubectl("-n", namespace or self.namespace, "rollout", "status", f"deploy/{name}", "--timeout=200s")
        return self.site.kubectl("-n", namespace or self.namespace, "exec", f"deploy/{name}", "--", "sh", "-c", script)

    def points(self):
        done = self.site.provision("backup", "list", NAME, "-n", self.namespace, "--json")
        return json.loads(done.splitlines()[-1])["points"]

    def wait_for_point(self, *changed):
        """Return a time at which the last point has all that was written to these claims until now."""
        began = _now()

        def find():
            last = [point for point in self.points() if "replaced" not in point["name"]][-1:]
            times = [point["claims"].get(claim, {}).get("time", "") for point in last for claim in changed]
            return last[0]["time"] if times and min(times) > began else time.sleep(5)

        found = wait_for(find, "there is a new point", 400)
        wait_for(lambda: _now(0) > found, "the point's second is over")
        return found

    def follow(self, heading, at):
        self.terminal.replacements |= {"14:05": at}
        began, output = time.monotonic(), self.terminal.follow("points", heading)
        note(f"{heading} took {time.monotonic() - began:.1f} s:\n{output}")
        return output

    def undo(self, output):
        note(self.terminal.run(re.search("To get the replaced files back, run: (.*)", output)[1]))


def _now(seconds=2):
    return f"{dt.datetime.now(dt.UTC) + dt.timedelta(seconds=seconds):%Y-%m-%dT%H:%M:%SZ}"


def tables(db):
    names = "SELECT tablename FROM pg_tables WHERE schemaname = 'public' ORDER BY 1"
    db.kubectl("rollout", "status", "statefulset/db", "--timeout=200s")
    return wait_for(lambda: db._answers(names), "the database answers")


def test_a_dropped_table_comes_back_also_after_a_switch(cluster, tmp_path):
    db, shop = Database(cluster, "store").create(0.05), Shop(cluster, tmp_path, "store")
    shop.add("uploads", "instant")
    shop.sh("uploads", "echo first > /v/file")
    shop.wait_for_point("uploads")
    record = db.wait_replicated()
    with db.writing(record.node) as commits:
        before = list(commits)
        at = shop.wait_for_point(CLAIM)
    report_gap(commits)
    assert shop.points()[-1]["claims"]["uploads"]["time"] < at  # it has not changed

    database.query(db.endpoint(record.node), "DROP TABLE accounts")
    shop.sh("uploads", "echo second > /v/file")
    output = shop.follow("Go back", at)
    assert tables(db) == ["accounts", "commits"]
    assert (db.missing(before), shop.sh("uploads", "cat /v/file")) == ([], "first\n")

    shop.undo(output)
    assert tables(db) == ["commits"]
    assert (db.missing(commits), shop.sh("uploads", "cat /v/file")) == ([], "second\n")

    db.wait_replicated()
    db.move_to(record.replica)
    assert db.wait_replicated().replica == record.node
    preview = re.search(r"Namespace (\S+) has point", output := shop.follow("Look before you restore", at))[1]
    assert f"from node {record.node}" in output
    assert shop.sh("uploads", "cat /v/file", preview) == "first\n"
    assert tables(db) == ["commits"]
    shop.terminal.run("provision backup restore dev --namespace shop --preview 0")

    shop.follow("Go back", at)
    assert tables(db) == ["accounts", "commits"]
    assert not db.missing(before)
    db.wait_replicated()
    db.move_to(record.node)
    assert tables(db) == ["accounts", "commits"]
    cluster.site.kubectl("delete", "namespace", "store", "--wait=false")


def test_each_claim_comes_from_its_newest_source(cluster, tmp_path):
    cluster.site.kubectl("create", "namespace", "mixed")
    shop, classes = Shop(cluster, tmp_path, "mixed"), ("instant", "local")

    def write(text):
        for name in classes:
            shop.sh(name, f"echo {text} > /v/file")

    def read():
        return [shop.sh(name, "cat /v/file").strip() for name in classes]

    for name in classes:
        shop.add(name, name)
    write("backup")
    shop.terminal.run("provision backup create dev --namespace shop --repository ./backups")
    write("point")
    at = shop.wait_for_point("instant")
    write("mistake")
    assert "claim local has no points" in shop.terminal.run("provision backup list dev -n shop")

    note(output := shop.terminal.run(f"provision backup restore dev -n shop --repository ./backups --at {at}"))
    assert read() == ["point", "backup"]
    shop.undo(output)
    assert read() == ["mistake", "mistake"]

    shop.terminal.follow("points", "Change the time")
    wait_for(lambda: all("replaced" in each["name"] for each in shop.points()) or time.sleep(5), "the points are gone")
    shop.terminal.run(f"provision backup delete dev -n shop --backup {shop.points()[0]['name']}")
    wait_for(lambda: cluster.site.status()["healthy"], "the cluster is healthy")
