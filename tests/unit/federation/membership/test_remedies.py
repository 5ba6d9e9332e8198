"""A remedy starts when its conditions match. It ends when they stop matching or when its `until` conditions match."""

import datetime as dt
from typing import Any

from federation.membership.remedies import active_remedies, is_without_traffic
from federation.placement.members import member_of

NOW = dt.datetime(2026, 1, 2, 3, 4, 5, tzinfo=dt.UTC)
TAINT = {"key": "dns", "effect": "NoExecute"}
WHEN = [{"condition": "NamesResolve", "status": "False"}]


def cluster(*remedies: dict[str, Any], names: str = "False", since: str = "2026-01-02T03:04:00Z") -> dict[str, Any]:
    conditions = [
        {"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"},
        {"type": "NamesResolve", "status": names, "lastTransitionTime": since},
    ]
    return {"metadata": {"name": "east"}, "status": {"conditions": conditions, "remedies": list(remedies)}}


def remedy(name: str = "names", **spec: Any) -> dict[str, Any]:
    return {"metadata": {"name": name}, "spec": {"when": WHEN, "taints": [TAINT], **spec}}


def test_remedy_is_active_while_all_its_conditions_match() -> None:
    since = "2026-01-02T03:04:05Z"
    entry = {"name": "names", "since": since, "taints": [{**TAINT, "timeAdded": since}]}
    assert active_remedies(cluster(), [remedy()], NOW).entries == (entry,)
    both = [*WHEN, {"condition": "Ready", "operator": "NotEqual", "status": "True"}]
    assert active_remedies(cluster(), [remedy(when=both)], NOW).entries == ()
    assert active_remedies(cluster(entry, names="True"), [remedy()], NOW).entries == ()
    later = NOW + dt.timedelta(hours=1)
    assert active_remedies(cluster(entry), [remedy()], later).entries == (entry,)
    assert active_remedies(cluster(entry), [], later).entries == ()


def test_missing_condition_is_unknown_and_an_empty_condition_list_always_matches() -> None:
    unknown = [{"condition": "Absent", "status": "Unknown"}]
    assert len(active_remedies(cluster(), [remedy(when=unknown), remedy("always", when=[])], NOW).entries) == 2


def test_remedy_waits_until_conditions_have_held_long_enough() -> None:
    found = active_remedies(cluster(), [remedy(forSeconds=65)], NOW)
    assert (found.entries, found.again) == ((), 60.0)
    assert active_remedies(cluster(), [remedy(forSeconds=5)], NOW).entries


def test_end_conditions_can_differ_from_start_conditions() -> None:
    until = [{"condition": "NamesResolve", "status": "True"}]
    entry = active_remedies(cluster(), [remedy()], NOW).entries[0]
    assert active_remedies(cluster(entry, names="Unknown"), [remedy(until=until)], NOW).entries == (entry,)
    assert active_remedies(cluster(entry, names="True"), [remedy(until=until)], NOW).entries == ()


def test_remedy_taints_apply_to_the_cluster_and_traffic_stops() -> None:
    [entry] = active_remedies(cluster(), [remedy(traffic="Stop")], NOW).entries
    reported = cluster(entry)
    assert [one["key"] for one in member_of(reported).taints] == ["dns"]
    assert is_without_traffic(reported)
    assert not is_without_traffic(cluster())
