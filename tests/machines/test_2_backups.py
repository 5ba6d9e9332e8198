"""Application backups with real volumes, judged by Debian's restic and by the files as their node sees them."""

import json
import os
import subprocess

import pytest

from tests import s3_server
from tests.machines.conftest import BIN, NAME, WEB, on_host, run
from tests.waiting import eventually

ENVIRONMENT = {"RESTIC_PASSWORD": "a 'pass' $word\\ü", **s3_server.ENVIRONMENT}
DATABASE = f"""
apiVersion: apps/v1
kind: StatefulSet
metadata: {{name: db}}
spec:
  replicas: 1
  selector: {{matchLabels: {{app: db}}}}
  template:
    metadata:
      labels: {{app: db}}
      annotations:
        pre.hook.backup.velero.io/command: '["sh", "-c", "touch /data/frozen; ! cat /data/broken"]'
        post.hook.backup.velero.io/command: '["rm", "/data/frozen"]'
    spec:
      terminationGracePeriodSeconds: 1
      securityContext:
        {{runAsUser: 1001, runAsGroup: 1001, runAsNonRoot: true, seccompProfile: {{type: RuntimeDefault}}}}
      containers:
      - name: main
        image: "{WEB}"
        command: [sh, -c, "ls /data > /tmp/at-start; exec sleep infinity"]
        resources: {{limits: {{cpu: 200m, memory: 64Mi}}}}
        securityContext: {{allowPrivilegeEscalation: false, capabilities: {{drop: [ALL]}}}}
        volumeMounts: [{{name: data, mountPath: /data}}]
  volumeClaimTemplates:
  - metadata: {{name: data}}
    spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 256Mi}}}}}}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{name: deny}}
spec: {{podSelector: {{}}, policyTypes: [Ingress, Egress]}}
"""
FILL = """
mkdir -m 2750 private; head -c 3000000 /dev/urandom > private/table; chown -R 70:71 private; chmod 4600 private/table
ln private/table hard; ln -s private/table soft; chown -h 72 soft; mkfifo pipe; touch 'a b*'
truncate -s 64M sparse; echo end >> sparse; chown 1001:5 .; chmod 750 .
python3 -c 'import os; [os.setxattr(path, "user.note", b"kept") for path in (".", "hard")]'
"""
DESCRIBE = """
find . -printf '%p %y %m %U:%G %n %l %T@\\n' | sort; find . -type f -exec cksum {} + | sort
python3 -c 'import os; print([os.getxattr(path, "user.note") for path in (".", "hard")])'
test "$(du -k sparse | cut -f1)" -lt 9000
"""


class Database:
    """A namespace with the StatefulSet, and the commands that concern it."""

    def __init__(self, cluster, namespace, repository):
        self.cluster, self.namespace, self.repository = cluster, namespace, str(repository)
        self.env = {**cluster.env, **ENVIRONMENT}

    def kubectl(self, *args, stdin=""):
        return self.cluster.kubectl("-n", self.namespace, *args, stdin=stdin)

    def get(self, *args):
        return self.cluster.get("-n", self.namespace, *args)

    def install(self, manifest=DATABASE):
        self.cluster.create_namespace(self.namespace)
        self.kubectl("apply", "--server-side", "-f", "-", stdin=manifest)
        self.kubectl("rollout", "status", "statefulset/db")
        self.sh("umask 077; echo first > /data/row")
        return self

    def sh(self, script):
        ready = ("-n", self.namespace, "exec", "db-0", "--", "test", "-e", "/tmp/at-start")
        eventually(lambda: self.cluster.try_kubectl(*ready).code == 0, "the database runs", timeout=120)
        return self.kubectl("exec", "db-0", "--", "sh", "-ec", script)

    def on_volume(self, script):
        claim = self.get("pvc", "data-db-0")
        path = self.get("pv", claim["spec"]["volumeName"])["spec"]["local"]["path"]
        node = claim["metadata"]["annotations"]["volume.kubernetes.io/selected-node"]
        return on_host(self.cluster, int(node.rpartition("-")[2]), f"set -e; cd {path}\n{script}")

    def argv(self, verb, *args):
        return [
            str(BIN / "provision"),
            "backup",
            verb,
            NAME,
            "-n",
            self.namespace,
            "--repository",
            self.repository,
            *args,
        ]

    def backup(self, verb, *args):
        done = run(self.argv(verb, "--json", *args), env=self.env)
        assert done.code == 0, done.out + done.err
        return json.loads(done.out.splitlines()[-1])

    def error(self, verb, *args, **env):
        done = run(self.argv(verb, *args), env=self.env | env)
        assert done.code == 1, done.out + done.err
        assert "Traceback" not in done.err
        return done.err

    def kill(self, condition, verb, *args):
        with subprocess.Popen(self.argv(verb, *args), env=os.environ | self.env) as process:
            try:
                eventually(condition, f"{verb} has reached the step", timeout=120)
            finally:
                process.kill()

    def restic(self, *args):
        done = run(
            ["restic", "--no-cache", "--no-lock", "-r", f"{self.repository}/{self.namespace}", *args], env=self.env
        )
        assert done.code == 0, done.out + done.err
        return done.out

    def wait_for(self, kind, name, condition):
        def reached():
            status = self.get(kind, name).get("status", {})
            print(status)
            return condition(status) and status

        return eventually(reached, f"{kind} {name} has the expected status", timeout=120)


@pytest.fixture
def database(cluster, tmp_path):
    names = []

    def make(name, repository=tmp_path):
        names.append(f"backup-{name}")
        return Database(cluster, names[-1], repository)

    yield make
    cluster.kubectl("delete", "namespace", *names, "--wait=false", "--ignore-not-found")


def test_files_and_objects_are_restored_exactly(database):
    source, copy = database("source").install(), database("copy")
    files = source.on_volume(FILL + DESCRIBE)

    created = source.backup("create", "--consistency=stopped")["backup"]
    source.backup("restore", "--into", copy.namespace)

    assert source.backup("list")["backups"] == [created]
    assert copy.on_volume(DESCRIBE) == files
    assert "sparse" in copy.sh("cat /tmp/at-start")
    assert "sparse" in source.sh("cat /tmp/at-start")
    assert "no errors were found" in source.restic("check", "--read-data")
    for each in (source, copy):
        each.kubectl("apply", "--server-side", "-f", "-", stdin=DATABASE.replace("replicas: 1", "replicas: 0"))
    source.backup("delete", "--backup", created["name"])
    assert not json.loads(source.restic("snapshots", "--json"))


def test_schedule_reports_its_failure_and_recovers(database, cluster):
    source = database("scheduled", "claim:store").install()
    source.backup("schedule", "--cron=@daily", "--keep-last=1")
    source.wait_for("backupschedule", "backup", lambda status: status.get("conditions"))
    assert "backup-scheduled/backup failed: claim store does not exist" in cluster.provision("status", NAME).out

    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "64Mi"}}}
    store = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "store"}, "spec": spec}
    source.kubectl("create", "-f", "-", stdin=json.dumps(store))

    status = source.wait_for("backupschedule", "backup", lambda status: status.get("lastBackup"))
    assert status["lastBackup"]["claims"] == ["data-db-0"]
