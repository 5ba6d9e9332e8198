"""Peer probes: a member that its peers can reach is not marked Unreachable."""

from typing import Any

import pytest

from federation.membership.health import Health, after_answer, after_miss
from federation.membership.peer_probes import PeerVotes, peer_votes, probe_targets, updated

HEALTHY = after_answer(Health(), 100.0)
NOW = "2026-01-01T00:00:00Z"


def cluster(name: str, phase: str = "Ready", seen: dict[str, bool] | None = None, **spec: Any) -> dict[str, Any]:
    sightings = [{"cluster": one, "answers": responses, "time": NOW} for one, responses in (seen or {}).items()]
    known = {"serverAddressByClientCIDRs": [{"serverAddress": "a"}], "caBundle": "eA=="}
    return {"metadata": {"name": name}, "spec": {**known, **spec}, "status": {"phase": phase, "sightings": sightings}}


def test_only_reachable_peers_vote_for_the_members_they_reach() -> None:
    east, west = cluster("east", seen={"north": True}), cluster("west", seen={"north": False})
    known = {"east": HEALTHY, "west": HEALTHY}
    assert peer_votes("north", [east, west], known) == PeerVotes(("east",), ("west",))
    missed = {"east": after_miss(HEALTHY, 104.0, ""), "west": HEALTHY}
    assert peer_votes("north", [east, west], missed) == PeerVotes((), ("west",))
    assert peer_votes("north", [east, west], {}) == PeerVotes()
    assert peer_votes("east", [cluster("east", seen={"east": True})], known) == PeerVotes()


@pytest.mark.parametrize(
    ("reached", "missed", "vouched"),
    [
        (0, 0, False),
        (1, 0, True),
        (0, 1, False),
        (1, 1, False),
        (2, 0, True),
        (2, 1, True),
        (1, 4, False),
        (3, 2, True),
    ],
)
def test_member_is_unreachable_when_more_than_half_of_the_voters_miss_it(
    reached: int, missed: int, vouched: bool
) -> None:
    names = [f"c{number}" for number in range(reached + missed)]
    assert PeerVotes(tuple(names[:reached]), tuple(names[reached:])).vouched is vouched


def test_votes_are_formatted_as_text() -> None:
    assert str(PeerVotes(("a", "b"), ("c",))) == "reached by a, b, not reached by c either"
    assert str(PeerVotes()) == ""


def test_agent_probes_unhealthy_peers_with_a_known_address_and_ca() -> None:
    doubted = [cluster("a", "Suspect"), cluster("b", "Unreachable"), cluster("c"), cluster("own", "Suspect")]
    unknown = [cluster("d", "Suspect", caBundle=""), cluster("e", "Suspect", serverAddressByClientCIDRs=[])]
    assert [one["metadata"]["name"] for one in probe_targets([*doubted, *unknown], "own")] == ["a", "b"]


def test_probe_results_are_written_only_when_they_change() -> None:
    first = updated([], {"a": True}, "t1")
    assert first == [{"cluster": "a", "answers": True, "time": "t1"}]
    assert updated(first, {"a": True}, "t2") == first
    assert updated(first, {"a": False}, "t2") == [{"cluster": "a", "answers": False, "time": "t2"}]
    assert updated(first, {}, "t2") == []
