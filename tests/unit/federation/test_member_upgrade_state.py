"""When a member counts as drained, as the last one that serves a name, and as healthy after its upgrade."""

import pytest

from federation.host.lifecycle.member_state import MemberState

HEALTHY = {"phase": "Ready", "nodes": {"ready": 2, "total": 2}, "kubernetesVersion": "v1.37.0"}
BEGAN = "2027-01-01T00:00:00Z"


def east(record_sets=(), placements=(), **status):
    return MemberState({"metadata": {"name": "east"}, "status": HEALTHY | status}, record_sets, placements)


def names(name, targets, standby=(), **more):
    clusters = {"targets": targets, "standby": standby}
    record = {field: [{"cluster": cluster} for cluster in listed] for field, listed in clusters.items()}
    return {"metadata": {"namespace": "shop", "name": name}, "spec": {"records": [record]}, **more}


def placement(entry, created=BEGAN):
    return {
        "metadata": {"namespace": "shop", "creationTimestamp": created},
        "spec": {"template": {"apiVersion": "apps/v1", "kind": "Deployment", "namespace": "shop", "name": "web"}},
        "status": {"clusters": [{"name": "east", **entry}, {"name": "west", "state": "Failed"}]},
    }


def test_a_drain_waits_for_every_name_that_another_member_can_serve():
    record_sets = [names("pinned", ["east"]), names("failover", ["east"], ["west"]), names("moved", ["west"])]
    state = east(record_sets, remedies=[{"traffic": "Drain"}])

    assert state.served_alone() == ["shop/pinned"]
    assert state.why_not_drained() == ["it still serves shop/failover"]
    assert state.why_not_serving(["shop/pinned", "shop/moved", "shop/deleted"]) == ["it does not serve shop/moved"]
    assert east().why_not_drained() == ["the ClusterRemedy is not active"]


def test_a_member_is_not_drained_while_the_dns_provider_fails():
    failed = {"conditions": [{"type": "Published", "status": "False", "message": "refused"}]}
    state = east([names("web", ["west"], status=failed)], remedies=[{"traffic": "Drain"}])

    assert state.why_not_drained() == ["the DNS records of shop/web are not published: refused"]


@pytest.mark.parametrize(
    ("state", "problems"),
    [
        (east(placements=[placement({"status": {"replicas": 2, "readyReplicas": 1}})]), []),
        (east(placements=[placement({"status": {"replicas": 0}})]), []),
        (east(placements=[placement({"status": {"replicas": 2}})]), ["Deployment.apps shop/web has no ready Pod"]),
        (east(placements=[placement({"state": "Failed"})]), ["Deployment.apps shop/web cannot be applied"]),
        (east(placements=[placement({"state": "Failed"}, created="2027-01-01T00:00:01Z")]), []),
        (east(phase="Suspect", nodes={"ready": 1, "total": 2}), ["it is not Ready", "a Node is not Ready"]),
        (east(kubernetesVersion="v1.36.2"), ["it does not report Kubernetes 1.37"]),
    ],
)
def test_problems_after_an_upgrade(state, problems):
    assert state.problems(version="1.37", created_until=BEGAN) == problems


def test_drain_does_not_wait_for_a_host_that_only_the_member_can_serve():
    records = [
        {"name": host, "ttl": 5, "targets": [{"cluster": cluster}]} for host, cluster in (("a", "east"), ("b", "west"))
    ]
    record_set = {"metadata": {"namespace": "shop", "name": "web.ingress"}, "spec": {"records": records}}
    assert MemberState({"metadata": {"name": "east"}}, [record_set], []).served_alone() == ["shop/web.ingress"]
