"""A cluster with one master recovers from a full etcd and from the loss of that master. The worker keeps its Pod."""

import asyncio
import json
import shlex

import pytest
import yaml

from provisioner.actions.describe import describe_record, machine_provider
from provisioner.state import ClusterHome
from tests.long_runs import long_run
from tests.machines.conftest import ETCDCTL, WEB, Kubectl
from tests.machines.sites import plain_site
from tests.waiting import eventually

pytestmark = [long_run, pytest.mark.timeout(1800)]

MASTER, WORKER = {"roles": ["control_plane", "etcd", "node"]}, {"roles": ["node"]}
QUOTA = 64 << 20
DATABASE = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: data}}
spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 16Mi}}}}}}
---
apiVersion: v1
kind: Pod
metadata: {{name: database}}
spec:
  nodeSelector: {{kubernetes.io/hostname: {node}}}
  containers: [{{name: main, image: "{image}", volumeMounts: [{{name: data, mountPath: /data}}]}}]
  volumes: [{{name: data, persistentVolumeClaim: {{claimName: data}}}}]
"""


@pytest.fixture(scope="module")
def site(operator, tmp_path_factory):
    """The third host is the master's replacement."""
    with plain_site(operator, "single", 3, tmp_path_factory.mktemp("single")) as created:
        created.provision({"hosts": [MASTER, WORKER], "etcd": {"quota_bytes": QUOTA}})
        yield created


def must(operator, *arguments):
    done = operator.provision(*arguments)
    assert done.code == 0, done.err + done.out
    return done.out


def first_advice(operator, name):
    return json.loads(operator.provision("status", name, "--json").out.splitlines()[-1])["advice"][0]


def start_database(user, node):
    """Start a Pod that has a file in its volume, and return its container's ID."""
    user.kubectl("apply", "-f", "-", stdin=DATABASE.format(node=node, image=WEB))
    user.kubectl("wait", "--for=condition=Ready", "pod/database", "--timeout=100s")
    user.kubectl("exec", "database", "--", "sh", "-c", "echo kept > /data/file; sleep 3600 >/dev/null 2>&1 &")
    return container_id(user)


def container_id(user):
    return user.get("pod", "database")["status"]["containerStatuses"][0]["containerID"]


def assert_database_was_kept(user, container):
    """The Pod's status may be that of the snapshot, so the process in the container is the proof."""
    read = ("exec", "database", "--", "sh", "-c", "cat /data/file; grep -lx sleep /proc/[0-9]*/comm")
    assert eventually(lambda: user.try_kubectl(*read).out, "the Pod responds", timeout=90).startswith("kept\n/proc/")
    assert container_id(user) == container


def test_quota_is_raised_during_the_alarm(site):
    fill = f"for n in $(seq 80); do head -c 1000000 /dev/zero | {ETCDCTL} put filler-$n 2>&1 || break; done"
    assert "space exceeded" in site.hosts.sh(0, fill)
    assert first_advice(site.operator, site.name)["command"] == f"provision etcd repair {site.name}"
    must(site.operator, "etcd", "snapshot", site.name)
    too_little = site.provision({"hosts": [MASTER, WORKER], "etcd": {"quota_bytes": QUOTA + 1}}, code=1)
    assert "raise `etcd.quota_bytes` above" in too_little

    site.provision({"hosts": [MASTER, WORKER], "etcd": {"quota_bytes": 4 * QUOTA}})

    site.kubectl("create", "configmap", "after-the-alarm")
    eventually(
        lambda: site.operator.provision("status", site.name, "--hosts").code == 0, "the cluster is healthy", timeout=90
    )


def test_lost_master_is_restored_on_another_host(site):
    container = start_database(site, "n1")
    must(site.operator, "etcd", "snapshot", site.name)
    site.hosts.machines.kill(site.hosts.spec.hosts[0].name)
    inventory = yaml.safe_load((site.folder / "cluster.yaml").read_text())
    master, worker = {**MASTER, "name": "n2", "address": site.address(2)}, inventory["hosts"][1]
    path = site.folder / "new.yaml"
    restore = ("etcd", "restore", site.name, "--on-new-hosts", f"--inventory={path}", "--accept-new-host-keys")

    path.write_text(yaml.safe_dump({**inventory, "hosts": [master]}))
    assert "To keep a worker" in site.operator.provision(*restore).err
    path.write_text(yaml.safe_dump({**inventory, "hosts": [master, worker]}))
    assert "on 1 new host. It kept 1 worker." in must(site.operator, *restore)

    assert_database_was_kept(site, container)
    assert {node["metadata"]["name"] for node in site.get("nodes")["items"]} == {"n1", "n2"}
    must(site.operator, "status", site.name, "--hosts")
    assert "Nothing to do" in must(site.operator, "cluster", site.name, "--no-merge")


def test_advice_restores_the_deleted_master_of_local_machines(operator):
    name = "single-local"
    user = Kubectl(operator.home / "clusters" / name / "kubeconfig")
    try:
        must(operator, "cluster", name, "--nodes=2", "--masters=1", "--no-merge")
        container = start_database(user, f"{name}-2")
        must(operator, "etcd", "snapshot", name)
        must(operator, "machines", "kill", name, f"{name}-1")
        assert first_advice(operator, name)["command"] == f"provision cluster {name}"
        delete_machine(operator, name)

        must(operator, *shlex.split(first_advice(operator, name)["command"])[1:])

        assert_database_was_kept(user, container)
        must(operator, "status", name, "--hosts")
    finally:
        operator.provision("destroy", name, "--purge")


def delete_machine(operator, name):
    home = ClusterHome(operator.home, name)
    record = home.read_record()
    asyncio.run(machine_provider(home, record).remove(describe_record(home, record).masters, print))
