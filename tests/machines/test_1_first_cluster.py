"""One command creates a five-machine cluster, and repeating it changes nothing."""

import base64
import json

from tests.machines.conftest import ETCDCTL, NAME, Operator, documented, machine_address, on_host
from tests.waiting import eventually


def ready(node: dict[str, object]) -> bool:
    conditions = node["status"]["conditions"]  # type: ignore[index]
    return any(c["type"] == "Ready" and c["status"] == "True" for c in conditions)


def test_five_nodes_are_ready_and_three_of_them_are_control_plane(cluster: Operator) -> None:
    nodes = cluster.get("nodes")["items"]

    assert [node["metadata"]["name"] for node in nodes if not ready(node)] == []
    assert len(nodes) == 5
    masters = [n for n in nodes if "node-role.kubernetes.io/control-plane" in n["metadata"]["labels"]]
    assert len(masters) == 3
    assert all(n["spec"]["taints"][0]["effect"] == "NoSchedule" for n in masters)


def test_kubectl_get_nodes_shows_status_and_roles(cluster: Operator) -> None:
    table = cluster.kubectl("get", "nodes").splitlines()

    assert table[0].split() == ["NAME", "STATUS", "ROLES", "AGE", "VERSION"]
    assert sum(line.split()[1] == "Ready" for line in table[1:]) == 5
    assert sum(line.split()[2] == "control-plane" for line in table[1:]) == 3


def test_verify_passes_and_leaves_nothing_behind(cluster: Operator) -> None:
    before = cluster.get("namespaces")["items"]

    done = cluster.provision(*documented("create-cluster", "Run a smoke test"))

    assert done.code == 0, done.err + done.out
    after = {n["metadata"]["name"] for n in cluster.get("namespaces")["items"]}
    assert after == {n["metadata"]["name"] for n in before}


def test_status_reads_and_reports_every_part(cluster: Operator) -> None:
    done = cluster.provision("status", NAME, "--json")

    assert done.code == 0, done.err
    assert "containerd" in {component["name"] for component in json.loads(done.out)["unsupported_components"]}


def test_a_service_that_reloads_counts_as_running(cluster: Operator) -> None:
    drop_in = "/run/systemd/system/cluster-dns.service.d/reload.conf"
    begin = f"""
        mkdir -p $(dirname {drop_in})
        printf '%s\\n' [Service] 'ExecReload=sh -c "while [ -e {drop_in} ]; do sleep 0.2; done"' > {drop_in}
        systemctl daemon-reload
        systemctl reload --no-block cluster-dns
    """

    def state() -> str:
        return on_host(cluster, 4, "systemctl show -P ActiveState cluster-dns").strip()

    try:
        on_host(cluster, 4, begin)
        eventually(lambda: state() == "reloading", "the reload begins")

        done = cluster.provision("status", NAME, "--hosts")

        assert (done.code, state()) == (0, "reloading"), done.out + done.err
    finally:
        on_host(cluster, 4, f"rm -r $(dirname {drop_in})")
        eventually(lambda: state() == "active", "the reload ends")
        on_host(cluster, 4, "systemctl daemon-reload")


def test_kubelet_is_found_by_its_command_line_as_longhorn_does(cluster: Operator) -> None:
    program, *flags = on_host(cluster, 4, "cat /proc/$(systemctl show -P MainPID kubelet)/cmdline").split("\0")

    assert program.endswith("/kubelet")
    assert "--root-dir=/var/lib/kubelet" in flags


def test_preflight_passes_on_provisioned_hosts(cluster: Operator) -> None:
    done = cluster.provision("preflight", NAME, "--json")

    reported = [json.loads(line) for line in done.out.splitlines()]
    errors = [event for event in reported if event["event"] == "finding" and event["severity"] == "error"]
    assert (done.code, errors) == (0, [])
    assert reported[-1]["event"] == "checked"
    assert reported[-1]["checks"] >= 60


def test_skipping_an_unknown_check_is_rejected(cluster: Operator) -> None:
    done = cluster.provision("preflight", NAME, "--skip-check", "all")

    assert done.code == 2
    assert "there is no check all" in done.err


def test_second_run_changes_nothing(cluster: Operator) -> None:
    versions = {n["metadata"]["name"]: n["metadata"]["uid"] for n in cluster.get("nodes")["items"]}

    done = cluster.provision(*documented("create-cluster", "Create the cluster"))

    assert done.code == 0, done.err
    assert "Nothing to do" in done.out
    assert {n["metadata"]["name"]: n["metadata"]["uid"] for n in cluster.get("nodes")["items"]} == versions


def test_dry_run_of_a_finished_cluster_plans_nothing(cluster: Operator) -> None:
    done = cluster.provision(*documented("create-cluster", "Preview the plan"))

    assert done.code == 0, done.err
    assert "Nothing to do" in done.out


def test_printed_inventory_plans_nothing(cluster: Operator, tmp_path) -> None:
    (path := tmp_path / "cluster.yaml").write_text(cluster.provision("inventory", NAME).out)

    done = cluster.provision("cluster", NAME, f"--inventory={path}", "--dry-run")

    assert "Nothing to do" in done.out, done.err + done.out


def test_secrets_are_encrypted_in_etcd_with_the_same_key_on_every_master(cluster: Operator) -> None:
    cluster.kubectl("create", "secret", "generic", "sealed", "--from-literal=password=plain-as-day")
    for number in (1, 2, 3):
        stored = on_host(cluster, number, f"{ETCDCTL} get /registry/secrets/default/sealed --hex --print-value-only")
        value = bytes.fromhex(stored.strip().replace("\\x", ""))
        assert value.startswith(b"k8s:enc:secretbox:v1:key1:")
        assert b"plain" not in value
        # Each master reads it, so each has the key.
        server = f"--server=https://{machine_address(cluster, number)}:6443"
        direct = cluster.kubectl(server, "get", "secret", "sealed", "-o", "jsonpath={.data.password}")
        assert base64.b64decode(direct) == b"plain-as-day"
    cluster.kubectl("delete", "secret", "sealed")
