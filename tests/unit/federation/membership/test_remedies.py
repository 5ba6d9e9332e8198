"""A remedy starts when its conditions match. It ends when they stop matching or when its `until` conditions match."""

import datetime as dt
from typing import Any

from federation.membership.remedies import active_remedies, is_without_traffic, why_data_stays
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


def test_announced_maintenance_suspends_only_failovers_with_data_and_expires_once() -> None:
    def after(seconds: int, *entries: dict[str, Any]) -> dict[str, Any]:
        member = cluster(*entries)
        member["status"]["maintenance"] = [{"id": "a1", "reason": "provision upgrade", "seconds": 60}]
        return cluster(*active_remedies(member, [], NOW + dt.timedelta(seconds=seconds)).entries)

    announced = after(0)
    expected = "east is under maintenance until 2026-01-02T03:05:05Z (provision upgrade)"
    assert why_data_stays(announced, NOW) == expected
    assert not member_of(announced).suspends_failover
    assert not why_data_stays(announced, NOW + dt.timedelta(seconds=60)), "also before the status is updated"
    expired = after(60, *announced["status"]["remedies"])
    assert not why_data_stays(after(61, *expired["status"]["remedies"]), NOW)


def test_a_suspension_ends_at_its_time_and_the_other_actions_continue() -> None:
    upgrade = remedy(failover="Suspend", suspendUntil="2026-01-02T03:05:05Z", traffic="Stop")
    during = active_remedies(cluster(), [upgrade], NOW)
    assert (member_of(cluster(*during.entries)).suspends_failover, during.again) == (True, 60)
    later = cluster(*active_remedies(cluster(*during.entries), [upgrade], NOW + dt.timedelta(seconds=60)).entries)
    assert (member_of(later).suspends_failover, is_without_traffic(later)) == (False, True)
