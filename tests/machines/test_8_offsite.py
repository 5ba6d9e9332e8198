"""Three masters upload to a real S3 server and defragment themselves. Then only the bucket and the key are left."""

import base64
import json
import re
import shutil
import urllib.parse

import pytest

from provisioner.journal import Journal
from provisioner.machines import local_network
from provisioner.machines.subnets import choose_subnet
from tests.long_runs import long_run
from tests.machines.conftest import ETCDCTL, address_of, run
from tests.machines.separate_operators import new_operators
from tests.s3_server import ENVIRONMENT, offsite_settings, seaweedfs
from tests.waiting import eventually

pytestmark = [long_run, pytest.mark.timeout(1800)]

NAME, BRIDGE = "offsite", "hanse-s3-test"
QUOTA = 64 << 20


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp(NAME)


@pytest.fixture(scope="module")
def endpoint(operator, tmp_path_factory):
    """The server has its own bridge, because the cluster's is deleted with it."""
    data = tmp_path_factory.mktemp("s3")
    network = local_network.LocalNetwork(BRIDGE, "hanse_s3_test", choose_subnet(("10.96.0.0/16", "10.244.0.0/16")))
    try:
        network.ensure(Journal(data / "journal"))
        with seaweedfs(data, network.gateway) as url:
            yield url
    finally:
        local_network.remove_table("hanse_s3_test")
        local_network.remove_link(BRIDGE)


@pytest.fixture(scope="module")
def people(operator):
    with new_operators(operator, NAME, 2, ENVIRONMENT) as operators:
        yield operators
        for person in operators:
            person.try_provision("destroy", NAME, "--purge")


@pytest.fixture(scope="module")
def owner(people, endpoint, folder):
    etcd = {"quota_bytes": QUOTA, "offsite": {**offsite_settings(folder, endpoint, secret="wrong"), "keep": 2}}
    inventory = folder / "cluster.yaml"
    inventory.write_text(json.dumps({"machines": {"count": 3, "masters": 3}, "etcd": etcd, "monitoring": True}))
    people[0].provision("cluster", NAME, f"--inventory={inventory}")
    return people[0]


def on_master(person, number, script):
    state, address = person.kubeconfig.parent, address_of(person.get("node", f"{NAME}-{number}"))
    login = [f"-i{state}/ssh/id_ed25519", f"-oUserKnownHostsFile={state}/known_hosts", f"root@{address}"]
    done = run(["ssh", *login, "sh", "-es"], stdin=script)
    assert done.code == 0, done.err + done.out
    return done.out


def status(person):
    return json.loads(person.try_provision("status", NAME, "--json").out.splitlines()[-1])


def repairs(observed):
    return [
        advice["command"]
        for advice in observed["advice"]
        if not advice["finding"].startswith(("NoReceiver", "NoBackup"))
    ]


def test_wrong_credentials_are_reported_until_they_are_corrected(owner, endpoint, folder):
    assert re.search("no off-site copy.*SignatureDoesNotMatch", owner.try_provision("status", "--all").out)

    offsite_settings(folder, endpoint)
    owner.provision("cluster", NAME)
    owner.provision("etcd", "recovery-key", NAME, str(folder / "recovery.key"))

    assert repairs(status(owner)) == []
    assert "Nothing to do" in owner.provision("cluster", NAME)


def test_members_defragment_themselves(owner):
    fill = (
        f"for n in $(seq 35); do head -c 1000000 /dev/zero | {ETCDCTL} put filler; done; {ETCDCTL} del filler -w json"
    )
    revision = json.loads(on_master(owner, 1, fill).splitlines()[-1])["header"]["revision"]
    on_master(owner, 1, f"{ETCDCTL} --command-timeout=60s compact --physical {revision}")
    turn = "systemctl is-active etcd-defragment.timer; systemctl reset-failed; systemctl start etcd-defragment"

    def size_after_turn(number):
        return int(on_master(owner, number, f"{turn}; stat -c %s /var/lib/etcd/member/snap/db").split()[-1])

    eventually(lambda: max(map(size_after_turn, (1, 2, 3))) < QUOTA / 2, "the databases shrink", timeout=90)


def test_prometheus_has_the_alerts_and_their_metrics(owner):
    query = urllib.parse.quote(
        "time() - hanse_etcd_offsite_snapshot_timestamp_seconds < hanse_etcd_offsite_max_age_seconds"
    )

    def series():
        return json.loads(owner.kubectl("get", "--raw", f"/prometheus/api/v1/query?query={query}"))["data"]["result"]

    assert "etcdOffsiteCopyOld" in owner.kubectl("get", "--raw", "/prometheus/api/v1/rules")
    eventually(series, "the metrics are scraped", timeout=120)


def test_bucket_and_recovery_key_restore_the_cluster(owner, people, operator, endpoint, folder):
    owner.provision("secrets", "rotate-key", NAME)
    owner.kubectl("create", "secret", "generic", "late", "--from-literal=word=after the last command")
    # This is all that the timer does.
    on_master(owner, 2, "systemctl start etcd-snapshot; while systemctl list-jobs | grep -q offsite; do sleep 1; done")
    listed = owner.provision("etcd", "snapshot", NAME, "--list")
    assert 2 <= listed.count("off-site") <= 3  # a timer may be about to prune
    url, old_location = offsite_settings(folder, endpoint)["url"], status(owner)["offsite"]["location"]
    owner.provision("destroy", NAME, "--purge")
    shutil.rmtree(owner.home)
    for name in ("cluster.yaml", "s3-credentials"):
        (folder / name).unlink()
    successor = people[1]
    (successor.home / "cache").unlink()
    (successor.home / "cache").mkdir()
    for image in (operator.home / "cache").glob("machine-*"):  # the operating system, but no release
        (successor.home / "cache" / image.name).symlink_to(image)

    options = f"--s3-endpoint={endpoint}", f"--recovery-key={folder / 'recovery.key'}"
    successor.provision("state", "recover", NAME, url, *options)
    restore = "etcd", "restore", NAME, "--on-new-hosts"
    successor.provision(*restore, f"--plan={successor.provision(*restore, '--dry-run').split()[-1]}")

    assert base64.b64decode(successor.get("secret", "late")["data"]["word"]) == b"after the last command"
    assert not list((successor.home / "cache").glob("bundles/*.zst"))
    after = status(successor)
    assert after["hosts_healthy"]
    # Every restore brings the retired keys back.
    assert repairs(after) == [f"provision secrets rotate-key {NAME}"]
    assert after["offsite"]["location"] != old_location
