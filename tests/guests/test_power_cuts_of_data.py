"""
A node loses power while the files of PostgreSQL are copied, promoted, backed up, restored or converted.

The master is a container that stays on, so the API remembers everything that the nodes have reported as complete.
"""

import asyncio
import dataclasses
import json

import pytest

from cluster.client.kubeconfig import load_kubeconfig
from cluster.client.rest import ApiClient
from cluster.data.copies.instant.copies import InstantCopies, common_base
from cluster.data.errors import BackupError
from cluster.machinery.status_errors import ApiError
from tests.copies.sites import transfer
from tests.event_loop import LeakCheckingLoop
from tests.guests.power_cuts import PowerCuts
from tests.guests.sites import MASTER, WORKER, GuestSite, guest_site
from tests.machines.conftest import operator as operator
from tests.soak.postgresql import WITHOUT_INSTANT_COPIES, load_postgresql, query
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(3600)  # the first test may build the kernel
NAME, CLAIM = "data", "data-db-0"
SENDER, RECEIVER = 1, 2
INSTANT = """
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: instant}
provisioner: local.hanse.io
parameters: {backing: btrfs}
volumeBindingMode: WaitForFirstConsumer
"""
MANIFEST = WITHOUT_INSTANT_COPIES.replace("periodSeconds: 2", "periodSeconds: 5")
ROWS = 20_000


@dataclasses.dataclass
class Database:
    site: GuestSite
    namespace: str

    def kubectl(self, *arguments, stdin=""):
        return self.site.kubectl("-n", self.namespace, *arguments, stdin=stdin)

    def create_claim(self, host):
        metadata = {"name": CLAIM, "annotations": {"volume.kubernetes.io/selected-node": f"n{host}"}}
        spec = {"storageClassName": "instant", "accessModes": ["ReadWriteOnce"]}
        spec["resources"] = {"requests": {"storage": "1Gi"}}
        claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec}
        self.kubectl("create", "-f-", stdin=json.dumps(claim))
        self.kubectl("wait", f"pvc/{CLAIM}", "--for=jsonpath={.status.phase}=Bound", "--timeout=120s")

    def start(self):
        self.kubectl("apply", "-f-", stdin=MANIFEST)

    def stop(self):
        self.kubectl("delete", "statefulset/db", "--cascade=foreground")

    def wait(self):
        ready = ("-n", self.namespace, "exec", "db-0", "--", "pg_isready", "--host=127.0.0.1")
        eventually(lambda: self.site.try_kubectl(*ready).code == 0, f"the database in {self.namespace} runs", 240)

    def add_rows(self):
        """Commit some megabytes, and return the number of all rows."""
        self.wait()
        create = "create table if not exists rows (id serial primary key, text text)"
        insert = f"insert into rows (text) select repeat(md5(random()::text), 8) from generate_series(1, {ROWS})"
        return int(query(self.site, self.namespace, f"{create}; {insert}; select count(*) from rows"))

    def count(self):
        """Return the number of rows. Reading a page verifies its checksum."""
        self.wait()
        return int(query(self.site, self.namespace, "select count(md5(text)) from rows"))

    def with_copies(self, action):
        """Run `action` with the InstantCopies of the namespaces `primary` and this one."""

        async def run():
            async with ApiClient(load_kubeconfig(self.site.kubeconfig)) as client:
                return await action(InstantCopies(client, "primary"), InstantCopies(client, self.namespace))

        return asyncio.run(run(), loop_factory=LeakCheckingLoop)

    def attempt(self, action):
        try:
            self.with_copies(action)
        except (ApiError, BackupError) as error:
            return repr(error)
        return ""


@pytest.fixture(scope="module")
def site(operator, tmp_path_factory):
    with guest_site(operator, NAME, 2, tmp_path_factory.mktemp(NAME), containers=1) as site:
        site.provision({"hosts": [{**MASTER, "taints": ["dedicated=master:NoSchedule"]}, WORKER, WORKER]})
        load_postgresql(operator, NAME)
        site.kubectl("apply", "-f-", stdin=INSTANT)
        yield site


def database_on(site, namespace, host):
    site.kubectl("create", "namespace", namespace)
    (database := Database(site, namespace)).create_claim(host)
    return database


@pytest.fixture(scope="module")
def primary(site):
    (database := database_on(site, "primary", SENDER)).start()
    return database


def test_copy_and_promotion(site, primary):
    """These are the requests with which a federation updates a warm standby, and fails over to it."""
    standby, rows_by_copy = database_on(site, "standby", RECEIVER), {}
    copying, promoting = PowerCuts(site, "copy", [RECEIVER, SENDER], 10), PowerCuts(site, "promotion", [RECEIVER], 5)

    def start_from(name):
        promoting.complete(
            lambda: standby.attempt(lambda _, there: there.activate(CLAIM, name, replace=True)), site.wait_for_nodes
        )
        standby.start()
        assert standby.count() == rows_by_copy[name]
        standby.stop()

    async def update(here, there):
        await here.take([CLAIM], name)
        if name not in (received := await there.names(CLAIM)):
            await transfer(here, there, CLAIM, name, common_base(await here.names(CLAIM), received))

    for number in copying.rounds():
        rows_by_copy[name := f"copy-{number}"] = primary.add_rows()

        copying.complete(lambda: standby.attempt(update), site.wait_for_nodes)

        for side in (primary, standby):
            assert side.with_copies(lambda _, own: own.names(CLAIM)) == list(rows_by_copy)
        assert primary.count() == rows_by_copy[name]
        start_from(name)
    for _ in promoting.rounds():
        start_from("copy-1")
    site.kubectl("delete", "namespace", "standby")


def test_backup_and_restore(site, primary, tmp_path, monkeypatch):
    monkeypatch.setenv("RESTIC_PASSWORD", "not-a-secret")
    options = (NAME, "--namespace=primary", f"--repository={tmp_path}")
    saving, restoring = PowerCuts(site, "backup", [SENDER], 4), PowerCuts(site, "restore", [RECEIVER], 4)

    def restore(namespace, rows):
        site.kubectl("cordon", f"n{SENDER}")
        restoring.complete(
            lambda: site.attempt("backup", "restore", *options, f"--into={namespace}", "--no-hold", "--yes"),
            site.wait_for_nodes,
        )
        site.kubectl("uncordon", f"n{SENDER}")
        assert Database(site, namespace).count() == rows
        site.kubectl("delete", "namespace", namespace)

    for number in saving.rounds():
        rows = primary.add_rows()

        saving.complete(
            lambda: site.attempt("backup", "create", *options, "--consistency=instant"), site.wait_for_nodes
        )

        assert primary.count() == rows
        restore(f"restored-{number}", rows)
    for number in restoring.rounds():
        restore(f"again-{number}", rows)


def test_conversion(site, primary):
    """The claim goes back and forth between a directory on one node and Btrfs on the other."""
    cuts = PowerCuts(site, "conversion", [RECEIVER, SENDER], 6)
    for number in cuts.rounds():
        node, storage_class = (f"n{RECEIVER}", "local") if number % 2 else (f"n{SENDER}", "instant")
        options = (f"primary/{CLAIM}", f"--to={node}", f"--storage-class={storage_class}", "--yes")
        rows = primary.add_rows()

        cuts.complete(lambda options=options: site.attempt("nodes", "move-volume", NAME, *options), site.wait_for_nodes)

        assert primary.count() == rows
        assert site.get("pod/db-0", "-nprimary")["spec"]["nodeName"] == node
        assert site.get(f"pvc/{CLAIM}", "-nprimary")["spec"]["storageClassName"] == storage_class
