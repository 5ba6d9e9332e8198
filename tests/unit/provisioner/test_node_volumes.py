"""Which claims lose their data with a host, and that they are handled before Pods are evicted."""

from cluster.machinery.objects import Object
from inventory.model import ClusterSpec, HostSpec, Role
from provisioner.actions.nodes import remove
from provisioner.operations.node_volumes import data_on
from tests.unit.provisioner.planning import planning_run
from tests.unit.provisioner.volume_objects import HOST, claim, node, volume


def names(obj: Object) -> dict[str, list[str]]:
    return {host: [str(change) for change in kept] for host, kept in obj.items()}


def test_data_is_lost_if_no_remaining_node_can_access_it() -> None:
    nodes = [node("n1"), node("n2"), node("n3", "b")]
    volumes = [volume("here", HOST, "n1"), volume("there", HOST, "n2"), volume("zone-a", "zone", "a")]
    claims = [claim("here"), claim("there"), claim("zone-a")]

    assert names(data_on({"n1"}, nodes, volumes, claims)) == {"n1": ["shop/here"]}
    assert names(data_on({"n1", "n2"}, nodes, volumes, claims)) == {
        "n1": ["shop/here", "shop/zone-a"],
        "n2": ["shop/there"],
    }
    assert names(data_on({"n1"}, nodes[1:], volumes, claims)) == {"n1": ["shop/here"]}, "its Node is deleted already"


def test_terminating_objects_do_not_block_removal() -> None:
    going = claim("going", deletionTimestamp="2026-01-01T00:00:00Z")
    volumes = [
        volume("going", HOST, "n1"),
        volume("deleted", HOST, "n1", persistentVolumeReclaimPolicy="Delete"),
        volume("kept", HOST, "n1", persistentVolumeReclaimPolicy="Retain"),
    ]

    assert names(data_on({"n1"}, [node("n1"), node("n2")], volumes, [going])) == {"n1": ["volume kept"]}


def test_claims_are_deleted_before_pods_are_evicted(monkeypatch) -> None:
    hosts = tuple(HostSpec(name=name, address="192.0.2.1", roles=frozenset({Role.NODE})) for name in ("n1", "n2"))
    spec = ClusterSpec(name="c", hosts=hosts)
    monkeypatch.setattr(remove, "admin_client", lambda _: None)
    monkeypatch.setattr(remove, "describe_record", lambda *_: spec)

    def plan_removal(data):
        return remove.Removal(planning_run(spec), hosts[:1], None, dead=False, data=data, drain_timeout=0).builder.plan

    plan = plan_removal({"n1": ["shop/db"]})

    steps = [action.id for action in plan]
    assert steps.index("n1/cordon") < steps.index("n1/volumes") < steps.index("n1/drain")
    [changes] = [action.changes for action in plan if action.id == "n1/volumes"]
    assert str(changes[0]) == "claims: shop/db -> (none)"
    assert "n1/volumes" not in [action.id for action in plan_removal({})]


def test_a_host_path_volume_needs_consent_for_each_node_and_is_deleted_with_the_last() -> None:
    shared = volume("files", HOST, "", hostPath={"path": "/mnt"}, nodeAffinity=None)
    shared["metadata"]["annotations"] = {"hanse.io/used-on-nodes": "n1,n2"}
    nodes = [node("n1"), node("n2"), node("n3")]

    assert data_on({"n3"}, nodes, [shared], [claim("files")]) == {}
    assert [holder.stays for holder in data_on({"n1"}, nodes, [shared], [claim("files")])["n1"]] == [True]
    assert [holder.stays for holder in data_on({"n2"}, nodes[1:], [shared], [claim("files")])["n2"]] == [False]
