"""A StatefulSet to back up, and the commands that concern it."""

import json
import os
import subprocess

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
    spec: {{storageClassName: local, accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 256Mi}}}}}}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{name: deny}}
spec: {{podSelector: {{}}, policyTypes: [Ingress, Egress]}}
"""
WITH_HOOKS = DATABASE.replace(
    "    spec:\n      termination",
    """      annotations:
        pre.hook.backup.velero.io/command: '["sh", "-c", "touch /data/frozen; ! cat /data/broken"]'
        post.hook.backup.velero.io/command: '["rm", "/data/frozen"]'
    spec:
      termination""",
)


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

    def on_volume(self, script, name="data-db-0"):
        claim = self.get("pvc", name)
        volume = self.get("pv", claim["spec"]["volumeName"])["spec"]
        [term] = volume["nodeAffinity"]["required"]["nodeSelectorTerms"]
        path, node = volume["local"]["path"], (term.get("matchFields") or term["matchExpressions"])[0]["values"][0]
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

    def restore_volumes(self, **spec):
        spec["repository"] = {"url": self.repository, "secretName": "backup-repository"}
        restore = {"apiVersion": "backup.hanse.io/v1alpha1", "kind": "VolumeRestore", "metadata": {"name": "db"}}
        self.kubectl("create", "-f", "-", stdin=json.dumps(restore | {"spec": spec}))
        status = self.wait_for("volumerestore", "db", lambda status: status.get("phase") in ("Completed", "Failed"))
        self.kubectl("delete", "volumerestore", "db")
        return status

    def wait_for_reason(self, reason):
        return self.wait_for(
            "backupschedule",
            "backup",
            lambda status: reason in [each["reason"] for each in status.get("conditions", ())],
        )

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
