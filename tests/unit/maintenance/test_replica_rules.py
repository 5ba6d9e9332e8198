"""What a reboot and a removal mean for a replicated claim on n1."""

import pytest

from cluster.api.storage.replicas import CONDITION, Reason, Record, Term
from cluster.machinery.objects import Key
from cluster.maintenance import replica_rules as rules
from cluster.maintenance.cordons import CORDONED_FOR
from cluster.maintenance.replica_rules import Outlook
from cluster.node_autoscaler.local_data import replicated_loss
from provisioner.operations.node_replicas import changes_on
from tests.unit.provisioner.volume_objects import HOST, claim, node, volume

PAIR = Record(node="n1", replica="n2", others=("n2",))
POD = {
    "metadata": {"namespace": "shop", "name": "db"},
    "spec": {"volumes": [{"name": "db", "persistentVolumeClaim": {"claimName": "db"}}]},
}


def claims(reason=Reason.REPLICATED, record=PAIR, **states):
    nodes = [node(name) for name in ("n1", "n2", "n3")]
    for each in nodes:
        state = states.get(each["metadata"]["name"])
        each["spec"] = {"unschedulable": state in ("cordoned", "updated")}
        each["metadata"]["annotations"] = {CORDONED_FOR: "os-update"} if state == "updated" else {}
        each["status"] = {"conditions": [{"type": "Ready", "status": str(state != "down")}]}
    own = claim("db") | {
        "spec": {"volumeName": "db"},
        "status": {"conditions": [{"type": CONDITION, "reason": reason}]},
    }
    return rules.replicated_claims({"db": record}, [volume("db", HOST, "n1")], [own], nodes)


@pytest.mark.parametrize(
    ("reason", "others", "n2", "expected"),
    [
        (Reason.REPLICATED, ["n2"], "", Outlook.SWITCHES),
        (Reason.ON_ONLY_MASTER, ["n2"], "", Outlook.SWITCHES),
        (Reason.REPLICATED, ["n2"], "updated", Outlook.WAITS),
        (Reason.IMAGE_MISSING, ["n2"], "", Outlook.WAITS),
        (Reason.REPLICA_UNAVAILABLE, ["n2"], "down", Outlook.WAITS),
        (Reason.REPLICA_UNAVAILABLE, ["n2", "n3"], "cordoned", Outlook.WAITS),
        (Reason.REPLICA_UNAVAILABLE, ["n2"], "cordoned", Outlook.STAYS),
        (Reason.POD_CANNOT_MOVE, ["n2"], "", Outlook.STAYS),
        (Reason.NO_OTHER_NODE, [], "", Outlook.STAYS),
    ],
)
def test_only_a_claim_whose_replica_can_become_current_is_waited_for(reason, others, n2, expected):
    found = claims(reason, Record(node="n1", replica="n2" if others else "", others=tuple(others)), n2=n2)

    assert rules.outlook(found[0]) is expected
    assert bool(rules.awaited_replica(found)) == (expected is Outlook.WAITS)
    assert bool(rules.still_leaving(found, "n1", [])) == (expected is not Outlook.STAYS)


def test_the_node_of_a_replica_stays_up_while_the_claim_is_down():
    found = claims(n1="down")

    assert rules.awaited_replica(found, "n2") == rules.needed_replica(found, "n2") == "node n1 of claim shop/db is down"
    assert not rules.awaited_replica(found, "n3")


def test_a_claim_follows_its_only_pod_and_stays_with_one_that_remains():
    assert list(rules.following_claims(claims(), [POD])) == [Key("shop", "db")]
    assert not rules.still_leaving(claims(), "n1", [POD])


def test_a_claim_that_stays_holds_a_drain_while_the_kubelet_keeps_its_evicted_pod():
    staying, ended = claims(Reason.POD_CANNOT_MOVE), POD | {"status": {"phase": "Succeeded"}}
    kept = ended | {"metadata": POD["metadata"] | {"deletionGracePeriodSeconds": 30}}
    assert "last writes" in rules.still_leaving(staying, "n1", [kept])
    assert not rules.still_leaving(staying, "n1", [ended])


@pytest.mark.parametrize(
    ("reason", "n1", "leaving", "dead", "expected"),
    [
        (Reason.REPLICATED, "", ["n1", "n2"], [], []),
        (Reason.POD_CANNOT_MOVE, "", ["n1"], [], [("shop/db", False)]),
        (Reason.WAITING_FOR_NODE, "down", ["n1"], ["n1"], []),
        (Reason.WAITING_FOR_NODE, "down", ["n1"], [], [("the last writes of shop/db", True)]),
        (Reason.WAITING_FOR_NODE, "down", ["n2"], [], [("the replica of shop/db", True)]),
        (Reason.WAITING_FOR_NODE, "down", ["n1", "n2"], ["n1", "n2"], [("shop/db", False)]),
    ],
)
def test_what_a_removal_loses(reason, n1, leaving, dead, expected):
    losses = (replicated_loss(claims(reason, n1=n1)[0], name, leaving, dead) for name in leaving)

    assert [(str(holder), holder.stays) for holder in losses if holder] == expected


def test_the_writes_of_a_former_node_are_named_and_hold_up_only_a_node_that_runs():
    term = Term(name="t", namespace="shop", claim="db", node="n1", witness="n2", complete_until="noon")
    record = Record(node="n2", others=("n1",), terms=(term,))
    down = claims(Reason.REPLICA_UNAVAILABLE, record, n1="down")

    assert replicated_loss(down[0], "n1", ["n1"], ["n1"]) is None
    assert "writes to shop/db after noon" in str(*changes_on("n1", down, ["n1"], ["n1"], 0))
    assert replicated_loss(claims(Reason.FIRST_COPY, record)[0], "n1", ["n1"]).stays
