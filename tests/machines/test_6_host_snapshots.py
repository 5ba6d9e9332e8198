"""Automatic etcd snapshots: scheduled in turns, encrypted, listed, collected and test-restored."""

import json
from pathlib import Path
from typing import Any

from tests.machines.conftest import NAME, Operator, on_host

MEMBERS = (1, 2, 3)


def listed(cluster: Operator) -> list[dict[str, Any]]:
    done = cluster.provision("etcd", "snapshot", NAME, "--list", "--json")
    assert done.code == 0, done.err + done.out
    return [json.loads(line) for line in done.out.splitlines() if '"places"' in line]


def test_members_take_turns(cluster: Operator) -> None:
    query = "systemctl is-active {0}; systemctl show --value --property=NextElapseUSecRealtime {0}"
    message = [on_host(cluster, number, query.format("etcd-snapshot.timer")).splitlines() for number in MEMBERS]
    assert {active for active, _ in message} == {"active"}
    assert len({turn for _, turn in message}) == len(MEMBERS), message


def test_a_snapshot_of_a_host_is_collected_and_restores(cluster: Operator) -> None:
    take = "systemctl start etcd-snapshot && { journalctl --sync; journalctl -o cat -u etcd-snapshot; }"
    message = on_host(cluster, 2, take)
    assert "MB encrypted" in message
    # The host's snapshots can be decrypted only on the operator's machine.
    assert on_host(cluster, 2, "ls -A /var/lib/hanse/etcd-snapshots").split()[0].endswith(".snapshot")
    # The timers keep running, so another member can take a newer snapshot at any time.
    newest = [snapshot for snapshot in listed(cluster) if snapshot["places"] == [f"{NAME}-2"]][-1]
    status, since = cluster.provision("status", NAME).out, listed(cluster)
    names = [entry["snapshot"] for entry in since]
    assert any(f"on {entry['places'][0]}" in status for entry in since[names.index(newest["snapshot"]) :]), status
    on_host(cluster, 1, "systemctl start etcd-snapshot")

    collected = cluster.provision("etcd", "snapshot", NAME, "--collect", "--json")
    assert collected.code == 0, collected.err + collected.out
    assert newest["snapshot"] in json.loads(collected.out.splitlines()[-1])["fetched"]
    places = {Path(snapshot["snapshot"]).name: snapshot["places"] for snapshot in listed(cluster)}
    assert places[newest["snapshot"]] == ["here", f"{NAME}-2"]
    again = cluster.provision("etcd", "snapshot", NAME, "--collect", "--json")
    assert not any("here" in places.get(name, ()) for name in json.loads(again.out.splitlines()[-1])["fetched"])

    verified = cluster.provision("etcd", "snapshot", NAME, "--verify", "--json")
    assert verified.code == 0, verified.err + verified.out
    good = {
        snapshot["snapshot"]
        for snapshot in json.loads(verified.out.splitlines()[-1])["snapshots"]
        if not snapshot["wrong"]
    }
    assert newest["snapshot"] in good


def test_failed_snapshot_is_reported(cluster: Operator) -> None:
    key = "/etc/kubernetes/pki/etcd/snapshot-public.key"
    on_host(cluster, 3, f"mv {key} {key}.away")
    try:  # a scheduled snapshot fails too, so it cannot clear the error
        on_host(cluster, 3, "systemctl stop etcd-snapshot; ! systemctl start etcd-snapshot")
        assert f"{NAME}-3 could not take its last snapshot" in cluster.provision("etcd", "status", NAME).out
    finally:
        on_host(cluster, 3, f"mv {key}.away {key}")

    on_host(cluster, 3, "systemctl start etcd-snapshot")
    assert "could not take" not in cluster.provision("etcd", "status", NAME).out
