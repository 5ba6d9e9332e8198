"""
A federation grows from one host to three, replaces a destroyed one, updates them, and is rebuilt from its bucket, while
a member's Pods run. The tests run in order.
"""

import asyncio
import json
import shutil

import dns.resolver
import pytest
import yaml

from provisioner.actions.describe import machine_provider
from provisioner.state import FEDERATION, ClusterHome
from tests.machines.conftest import BIN, WEB, Kubectl, long_run, run, run_runbook
from tests.machines.hosted_federation import ZONE, Federation, staying_available
from tests.machines.package_archive import ONLY_THAT_ARCHIVE, security_update
from tests.s3_server import ENVIRONMENT, offsite_settings, seaweedfs
from tests.waiting import eventually

pytestmark = [long_run, pytest.mark.timeout(900)]
NAME, MEMBER = "rebuilt", "rebuilt-member"


class Site(Federation):
    def __init__(self, operator):
        super().__init__(operator, NAME)
        self.member = Kubectl(operator.home / "clusters" / MEMBER / "kubeconfig")
        self.offsite = {}

    def run_federate(self, *words):
        done = run([str(BIN / "federate"), *words, f"--federation={NAME}"], env=self.operator.env)
        assert done.code == 0, done.err + done.out
        return done.out

    def containers(self):
        pods = self.member.get("pods")["items"]
        return {status.get("containerID") for pod in pods for status in pod["status"].get("containerStatuses", ())}


@pytest.fixture(scope="module")
def site(operator, tmp_path_factory):
    site, folder = Site(operator), tmp_path_factory.mktemp("rebuild")
    try:
        done = operator.provision("cluster", MEMBER, "--nodes=1", "--no-merge", timeout=900)
        assert done.code == 0, done.err + done.out
        gateway = ClusterHome(operator.home, MEMBER).read_record().subnet.replace(".0/24", ".1")
        with seaweedfs(folder, gateway) as endpoint:
            site.offsite = offsite_settings(folder, endpoint)
            site.federate("init", "--nodes=1", f"--dns-zone={ZONE}")
            site.run_federate("join", MEMBER, f"--kubeconfig={site.member.kubeconfig}")
            site.kubectl("create", "deployment", "web", f"--image={WEB}")
            eventually(lambda: site.containers() - {None}, "the Pod runs in the member", timeout=120)
            yield site
    finally:
        operator.provision("federation", "destroy", NAME, "--purge")
        run([str(BIN / "federate"), "destroy", NAME, "--yes"], env=operator.env)
        operator.provision("destroy", MEMBER, "--purge")


def test_one_host_grows_to_three_and_keeps_its_objects(site):
    containers, secret = site.containers(), site.kubectl("create", "secret", "generic", "kept", "--from-literal=a=b")
    assert "copy the store into etcd" in site.must("nodes", "add", "NAME", "--dry-run")

    site.must("nodes", "add", "NAME")

    assert len(site.hosts()) == len(site.status()["etcd_members"]) == 3
    kept = site.kubectl("get", "secret", "kept")
    assert (kept["data"], kept["metadata"]["uid"]) == (secret["data"], secret["metadata"]["uid"])
    assert int(kept["metadata"]["resourceVersion"]) > int(secret["metadata"]["resourceVersion"])
    assert "Nothing to do" in site.must("init", "NAME")
    assert not json.loads(site.federate("status", "--json"))["clusters"][0]["blocked"]
    assert site.containers() == containers


def test_a_destroyed_host_is_replaced_under_load(site):
    before = site.containers()
    with staying_available(site):
        site.must("kill", "NAME", f"{NAME}-1")
        done = run_runbook(site.operator, "federation_host_lost", FEDERATION=NAME, HOST=f"{NAME}-1")
        assert done.code == 0, done.err + done.out
    assert sorted(site.status()["etcd_members"]) == [f"{NAME}-{number}" for number in (2, 3, 4)]
    new = site.hosts()[-1]["address"]
    assert dns.resolver.resolve_at(new, f"ns3.{ZONE}")[0].address == new
    assert site.containers() == before


def test_the_hosts_update_their_packages_and_reboot(site):
    first, *others = (host["address"] for host in site.hosts())
    site.sh(first, security_update())
    for address in others:
        site.sh(address, ONLY_THAT_ARCHIVE)
    started = site.sh(first, "cat /proc/sys/kernel/random/boot_id")
    with staying_available(site):
        site.must("os-update", "NAME")
    assert site.sh(first, "cat /proc/sys/kernel/random/boot_id") != started


def test_the_bucket_and_the_recovery_key_rebuild_it_and_no_pod_restarts(site, tmp_path, monkeypatch):
    before, home = site.containers(), ClusterHome(site.operator.home, NAME, kind=FEDERATION)
    uid = site.kubectl("get", "deployment", "web")["metadata"]["uid"]
    (tmp_path / "inventory.yaml").write_text(yaml.safe_dump({"etcd": {"offsite": site.offsite}}))
    site.federate("init", f"--inventory={tmp_path / 'inventory.yaml'}")
    site.must("etcd", "recovery-key", "NAME", str(tmp_path / "key"))
    site.must("etcd", "snapshot", "NAME", "--offsite")
    asyncio.run(machine_provider(home, home.read_record()).destroy(print))
    home.remove()
    shutil.rmtree(site.operator.home / "federations" / NAME)

    for name, value in ENVIRONMENT.items():
        monkeypatch.setenv(name, value)
    bucket = (site.offsite["url"], f"--s3-endpoint={site.offsite['endpoint']}")
    site.must("state", "recover", "NAME", *bucket, f"--recovery-key={tmp_path / 'key'}")
    site.must("etcd", "restore", "NAME", "--on-new-hosts")
    site.federate("init")

    assert site.kubectl("get", "deployment", "web")["metadata"]["uid"] == uid
    assert len(site.hosts()) == 3
    assert site.containers() == before
    site.kubectl("patch", "deployment", "web", "--type=merge", "-p", json.dumps({"spec": {"replicas": 2}}))

    def is_scaled():
        if json.loads(site.federate("status", "--json"))["clusters"][0]["blocked"]:
            site.run_federate("recover", "--overwrite", "--yes")  # the member had received a write after the snapshot
        return len(site.containers() - {None}) == 2

    eventually(is_scaled, "the federation manages the member again", timeout=120)
    assert before < site.containers()
