"""The content of a Cluster's status, and when an update is skipped."""

from federation.membership.cluster_status import status_of
from federation.membership.health import Health, after_answer, after_miss

FACTS = {"kubernetesVersion": "v1.36.2", "nodes": {"total": 2, "ready": 2}}


def conditions(status: dict[str, object]) -> dict[str, tuple[str, str]]:
    listed = status["conditions"]
    assert isinstance(listed, list)
    return {one["type"]: (one["status"], one["reason"]) for one in listed}


def test_responding_member_is_ready_and_keeps_its_known_facts() -> None:
    status = status_of({}, after_answer(Health(), 1.0), FACTS, "t1", isolated=False)
    assert status["phase"] == "Ready"
    assert conditions(status) == {"Ready": ("True", "ClusterReady"), "Offline": ("False", "ClusterReady")}
    again = status_of(status, after_answer(Health(), 3.0), None, "t2", isolated=False)
    assert again == status


def test_status_written_by_other_controllers_is_preserved() -> None:
    foreign = {"type": "NamesResolve", "status": "False", "reason": "Timeout", "lastTransitionTime": "t0"}
    old_ones = [foreign, {"type": "Isolated", "status": "True"}, {"type": "DeletionsWait", "status": "True"}]
    before = {"conditions": old_ones, "remedies": [{"name": "names", "since": "t0"}]}
    status = status_of(before, after_answer(Health(), 1.0), None, "t1", isolated=False)
    assert [one["type"] for one in status["conditions"]] == ["Ready", "Offline", "NamesResolve"]
    assert foreign in status["conditions"]
    assert status["remedies"] == before["remedies"]


def test_lost_member_is_offline_from_the_time_it_became_unreachable() -> None:
    health = after_answer(Health(), 0.0)
    status = status_of({}, health, FACTS, "t0", isolated=False)
    for now in (2.0, 4.0):
        health = after_miss(health, now, f"no answer at {now}")
    status = status_of(status, health, None, "t4", isolated=False)
    assert conditions(status)["Ready"] == ("Unknown", "ProbesMissed")
    for now in (6.0, 8.0, 10.0):
        health = after_miss(health, now, f"no answer at {now}")
    status = status_of(status, health, None, "t10", isolated=False)
    assert (status["phase"], status["kubernetesVersion"]) == ("Unreachable", "v1.36.2")
    assert conditions(status) == {
        "Ready": ("False", "ClusterNotReachable"),
        "Offline": ("True", "ClusterNotReachable"),
    }
    assert {one["lastTransitionTime"] for one in status["conditions"]} == {"t10"}
    later = after_miss(health, 12.0, "another text of the same")
    assert status_of(status, later, None, "t12", isolated=False) == status


def test_isolated_condition_is_set_only_during_isolation() -> None:
    health = after_answer(Health(), 0.0)
    status = status_of({}, health, None, "t0", isolated=True)
    assert conditions(status)["Isolated"] == ("True", "MembersLostAtOnce")
    assert "Isolated" not in conditions(status_of(status, health, None, "t1", isolated=False))
