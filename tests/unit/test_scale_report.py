"""The scale test notices brief violations."""

import pytest

from tests.scale.history import LEADERS, History
from tests.scale.report import problems
from tests.scale.timing import percentiles

GOOD = {
    "settings": {"pods": 30},
    "nodes": 1,
    "pods": 30,
    "pods_found": 30,
    "pods_ready": 30,
    "node_revisions_seen": 3,
    "leader_transitions": dict.fromkeys(LEADERS, 0),
    "nodes_marked_not_ready": [],
    "unexpected_exits": {},
}


def test_history_keeps_transitions_that_were_reverted():
    history = History()
    for now, (status, holder) in enumerate([("True", "a"), ("Unknown", "b"), ("True", "a"), ("True", "a")]):
        conditions = [{"type": "Ready", "status": status}]
        history.observe({"kind": "Node", "metadata": {"name": "n"}, "status": {"conditions": conditions}}, now)
        history.observe({"kind": "Lease", "metadata": {"name": LEADERS[0]}, "spec": {"holderIdentity": holder}}, now**2)

    assert history.not_ready == {"n"}
    assert history.holders == {LEADERS[0]: ["a", "b", "a"]}
    assert history.longest_gap == {LEADERS[0]: 5}


@pytest.mark.parametrize(
    "change",
    [
        {"aborted": "timeout"},
        {"settings": {"pods": 60}},
        {"pods_ready": 29},
        {"node_revisions_seen": 0},
        {"leader_transitions": {LEADERS[0]: 0}},
        {"leader_transitions": {LEADERS[0]: 0, LEADERS[1]: 1}},
        {"nodes_marked_not_ready": ["n"]},
        {"unexpected_exits": {"scheduler": ["status 1"]}},
    ],
)
def test_each_violation_is_a_problem(change):
    assert problems(GOOD) == []
    assert len(problems(GOOD | change)) == 1


def test_percentiles_use_the_nearest_rank():
    assert percentiles([at / 1000 for at in range(200, 0, -1)]) == {
        "count": 200,
        "p50_ms": 100,
        "p99_ms": 198,
        "max_ms": 200,
    }
