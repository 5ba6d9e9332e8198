"""Cause each failure, run its runbook, and check that the cluster recovers."""

import contextlib
import http.client
import json
import ssl
import time

from tests.machines.conftest import ETCDCTL, NAME, Operator, address_of, long_run, on_host, run_runbook
from tests.waiting import eventually


def test_runbooks_are_listed_and_shown(cluster: Operator) -> None:
    assert "power_loss" in cluster.provision("runbook", "show").out
    assert "provision " in cluster.provision("runbook", "show", "power_loss").out


def test_runbook_is_not_run_if_it_does_not_apply(cluster: Operator) -> None:
    done = run_runbook(cluster, "node_not_ready", NODE=f"{NAME}-4")

    assert done.code == 2
    assert f"Node {NAME}-4 is Ready" in done.err


@long_run
def test_a_node_is_not_ready(cluster: Operator) -> None:
    on_host(cluster, 4, "systemctl stop kubelet; truncate -s 40 /etc/kubernetes/kubelet.conf")
    cluster.kubectl("wait", "--for=condition=Ready=Unknown", f"node/{NAME}-4", "--timeout=90s")

    done = run_runbook(cluster, "node_not_ready", NODE=f"{NAME}-4")

    assert done.code == 0, done.err + done.out
    cluster.kubectl("wait", "--for=condition=Ready", f"node/{NAME}-4", "--timeout=5s")


def test_all_hosts_lose_their_power(cluster: Operator) -> None:
    cluster.kubectl("create", "configmap", "before-the-dark", "--from-literal=kept=yes")
    uid = cluster.get("configmap", "before-the-dark")["metadata"]["uid"]
    for number in range(1, 6):
        assert cluster.provision("machines", "kill", NAME, f"{NAME}-{number}").code == 0

    done = run_runbook(cluster, "power_loss")

    assert done.code == 0, done.err + done.out
    assert cluster.get("configmap", "before-the-dark")["metadata"]["uid"] == uid
    cluster.kubectl("delete", "configmap", "before-the-dark")
    closed = on_host(cluster, 5, "systemctl show kube-proxy-boot -p ConditionResult -p Result")
    assert set(closed.split()) == {"ConditionResult=yes", "Result=success"}


def served_version(cluster: Operator) -> int:
    return int(json.loads(cluster.kubectl("get", "--raw", "/api/v1/configmaps?limit=1"))["metadata"]["resourceVersion"])


def addresses_of(cluster: Operator) -> dict[int, str]:
    """Return machine number -> address."""
    nodes = cluster.get("nodes")["items"]
    return {int(node["metadata"]["name"].rpartition("-")[2]): address_of(node) for node in nodes}


def config_map(name: str, content: str) -> str:
    reported = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"content": content}}
    return json.dumps(reported)


def test_etcd_loses_its_quorum(cluster: Operator) -> None:
    cluster.kubectl("create", "configmap", "before-the-loss", "--from-literal=kept=yes")
    uid = cluster.get("configmap", "before-the-loss")["metadata"]["uid"]
    newest = served_version(cluster)
    # A linearizable read returns only after the surviving member has applied these writes.
    on_host(cluster, 1, f"{ETCDCTL} --dial-timeout=30s --command-timeout=30s get any-key")
    time.sleep(0.5)  # the member writes them to its database in the background
    addresses = addresses_of(cluster)
    for number in (2, 3):
        lose = "systemctl kill -s KILL etcd; systemctl stop etcd; rm -rf /var/lib/etcd/member"
        on_host(cluster, number, lose, address=addresses[number])

    done = run_runbook(cluster, "lost_quorum", HOST=f"{NAME}-1")

    print(f"brought back in {done.seconds:.1f} s")
    assert done.code == 0, done.err + done.out
    assert cluster.get("configmap", "before-the-loss")["metadata"]["uid"] == uid
    assert served_version(cluster) > newest
    members = [json.loads(line) for line in cluster.provision("etcd", "status", NAME, "--json").out.splitlines()]
    assert sum(member.get("healthy", False) for member in members) == 3
    gone = cluster.try_kubectl("get", "--raw", f"/api/v1/configmaps?watch=1&resourceVersion={newest}&timeoutSeconds=2")
    assert "too old resource version" in gone.out + gone.err
    cluster.kubectl("delete", "configmap", "before-the-loss")


def test_repair_clears_the_alarm_of_a_full_etcd(cluster: Operator) -> None:
    """etcdctl cannot raise an alarm, but etcd's HTTP API can."""
    member = json.loads(on_host(cluster, 1, f"{ETCDCTL} member list --write-out=json"))["header"]["member_id"]
    pki = cluster.home / "clusters" / NAME / "machines" / f"{NAME}-1" / "root/etc/kubernetes/pki/etcd"
    tls = ssl.create_default_context(cafile=pki / "ca.crt")
    tls.load_cert_chain(pki / "healthcheck-client.crt", pki / "healthcheck-client.key")
    with contextlib.closing(http.client.HTTPSConnection(addresses_of(cluster)[1], 2379, context=tls)) as etcd:
        alarm = {"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": str(member)}
        etcd.request("POST", "/v3/maintenance/alarm", json.dumps(alarm))
        assert b"NOSPACE" in etcd.getresponse().read()
    assert "space exceeded" in on_host(cluster, 1, f"! {ETCDCTL} put any-key value 2>&1", address=etcd.host)

    done = cluster.provision("etcd", "repair", NAME)

    assert done.code == 0, done.err + done.out
    assert on_host(cluster, 1, f"{ETCDCTL} alarm list", address=etcd.host) == ""
    eventually(lambda: cluster.provision("status", NAME, "--hosts").code == 0, "the cluster is healthy", timeout=120)


@long_run
def test_etcd_is_out_of_space(cluster: Operator) -> None:
    quota = "sed -i 's/--quota-backend-bytes=[0-9]*/--quota-backend-bytes={}/' /etc/systemd/system/etcd.service"
    restart = "systemctl daemon-reload; systemctl restart etcd"
    for number in (1, 2, 3):
        on_host(cluster, number, f"{quota.format(16 << 20)}; {restart}")
    cluster.kubectl("create", "configmap", "before-the-flood", "--from-literal=kept=yes")
    uid = cluster.get("configmap", "before-the-flood")["metadata"]["uid"]
    rejected = ""
    for number in range(80):
        done = cluster.try_kubectl(
            "replace", "--force", "-f", "-", stdin=config_map("flood", str(number) + "x" * 700_000)
        )
        if done.code:
            rejected = done.err
            break
    assert "space exceeded" in rejected

    done = run_runbook(cluster, "etcd_out_of_space")

    print(f"repaired in {done.seconds:.1f} s")
    assert done.code == 0, done.err + done.out
    assert cluster.get("configmap", "before-the-flood")["metadata"]["uid"] == uid
    cluster.kubectl("delete", "configmap", "before-the-flood", "flood", "--ignore-not-found")
    for number in (1, 2, 3):
        on_host(cluster, number, f"{quota.format(4 << 30)}; {restart}")
        eventually(lambda: cluster.provision("etcd", "status", NAME).code == 0, "etcd is well", timeout=60)


def test_member_with_corrupt_data_is_replaced(cluster: Operator) -> None:
    cluster.kubectl("create", "configmap", "before-the-damage", "--from-literal=kept=yes")
    uid = cluster.get("configmap", "before-the-damage")["metadata"]["uid"]
    on_host(
        cluster, 3,
        "systemctl stop etcd; f=$(ls /var/lib/etcd/member/wal/*.wal | tail -n 1); "
        "printf '\\377\\377\\377' | dd of=$f bs=1 seek=4000 conv=notrunc; "
        "truncate -s 20000 /var/lib/etcd/member/snap/db; "
        "systemctl start --no-block etcd",
    )  # fmt: skip
    cluster.kubectl("create", "configmap", "during-the-damage", "--from-literal=kept=yes")
    assert cluster.provision("etcd", "status", NAME).code == 1

    done = cluster.provision("etcd", "repair", NAME, "--replace", f"{NAME}-3")

    print(f"replaced in {done.seconds:.1f} s")
    assert done.code == 0, done.err + done.out
    assert cluster.provision("etcd", "status", NAME).code == 0
    assert cluster.get("configmap", "before-the-damage")["metadata"]["uid"] == uid
    cluster.kubectl("delete", "configmap", "before-the-damage", "during-the-damage")


@long_run
def test_writes_continue_while_one_members_disk_is_full(cluster: Operator) -> None:
    on_host(
        cluster, 2,
        "systemctl stop etcd; cd /var/lib; cp -a etcd etcd.kept; mount -t tmpfs -o size=300m tmpfs etcd; "
        "cp -a etcd.kept/. etcd/; systemctl start etcd; head -c 400000000 /dev/zero > etcd/filler || true",
    )  # fmt: skip
    for number in range(60):
        cluster.kubectl("create", "-f", "-", stdin=config_map(f"full-{number}", "x" * 500_000))
    on_host(cluster, 2, "rm /var/lib/etcd/filler")
    eventually(lambda: cluster.provision("etcd", "status", NAME).code == 0, "the member is back", timeout=60)
    assert cluster.kubectl("get", "configmaps", "-o", "name").count("full-") == 60
    cluster.kubectl("delete", "configmaps", *(f"full-{number}" for number in range(60)))
    on_host(
        cluster, 2,
        "systemctl stop etcd; cd /var/lib; rm -rf etcd.kept; cp -a etcd etcd.now; umount etcd; rm -rf etcd/*; "
        "cp -a etcd.now/. etcd/; rm -rf etcd.now; systemctl start etcd",
    )  # fmt: skip


@long_run
def test_cluster_is_restored_on_new_hosts(cluster: Operator) -> None:
    cluster.kubectl("create", "secret", "generic", "before-the-fire", "--from-literal=kept=yes")
    before = cluster.get("secret", "before-the-fire")
    old = addresses_of(cluster)
    taken = cluster.provision("etcd", "snapshot", NAME, "--json")
    newest = served_version(cluster)
    for number in old:
        assert cluster.provision("machines", "kill", NAME, f"{NAME}-{number}").code == 0

    snapshot = json.loads(taken.out.splitlines()[-1])["snapshot"]
    done = run_runbook(cluster, "restore_on_new_hosts", SNAPSHOT=snapshot)

    print(f"on new hosts in {done.seconds:.1f} s")
    assert done.code == 0, done.err + done.out
    assert not set(addresses_of(cluster).values()) & set(old.values())
    now = cluster.get("secret", "before-the-fire")
    assert (now["metadata"]["uid"], now["data"]) == (before["metadata"]["uid"], before["data"])
    assert served_version(cluster) > newest
    cluster.kubectl("delete", "secret", "before-the-fire")
