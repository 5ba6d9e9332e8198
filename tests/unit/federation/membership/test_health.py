"""Member phases from probe results, and detection of the federation's own isolation."""

from federation.membership.health import (
    CERTIFICATE_REJECTED,
    READY,
    SUSPECT,
    UNREACHABLE,
    Health,
    Isolation,
    Miss,
    after_answer,
    after_lockout,
    after_miss,
    isolation_of,
)


def missed(health: Health, *times: float, vouched: bool = False) -> Health:
    for now in times:
        health = after_miss(health, now, "no answer", vouched=vouched)
    return health


HEALTHY = after_answer(Health(), 100.0)


def test_two_misses_make_a_member_suspect_and_eight_seconds_unreachable() -> None:
    assert missed(HEALTHY, 102).phase == READY
    assert missed(HEALTHY, 102, 104).phase == SUSPECT
    assert missed(HEALTHY, 102, 104, 106).phase == SUSPECT
    assert missed(HEALTHY, 102, 104, 106, 108).phase == UNREACHABLE
    assert missed(HEALTHY, 102.002, 104.003, 106.001, 107.995).phase == UNREACHABLE


def test_one_successful_probe_makes_a_member_ready_and_records_since_when() -> None:
    back = after_answer(missed(HEALTHY, 102, 104, 112), 114)
    assert (back.phase, back.since, back.doubted) == (READY, 114, None)
    assert after_answer(back, 116).since == 114


def test_member_reached_by_peers_stays_suspect() -> None:
    assert missed(HEALTHY, 102, 104, 120, vouched=True).phase == SUSPECT


def test_never_reached_member_is_timed_from_the_first_probe() -> None:
    assert missed(Health(), 500).phase == "Pending"
    assert missed(Health(), 500, 502).phase == SUSPECT
    assert missed(Health(), 500, 502, 508).phase == UNREACHABLE


def test_losing_half_of_the_members_together_means_isolation_until_fewer_are_lost() -> None:
    doubtful = missed(HEALTHY, 102, 104)
    members = {"a": doubtful, "b": doubtful, "c": HEALTHY, "d": HEALTHY}
    cut_off = isolation_of(Isolation(), members, 105)
    assert (cut_off.isolated, set(cut_off.doubtful)) == (True, {"a", "b"})
    assert isolation_of(cut_off, members, 1000).isolated
    assert not isolation_of(cut_off, {**members, "a": HEALTHY, "b": HEALTHY}, 1000).isolated


def test_member_that_recovers_slightly_later_than_the_others_is_not_marked_unreachable() -> None:
    doubtful = missed(HEALTHY, 102, 104)
    cut_off = isolation_of(Isolation(), {"a": doubtful, "b": doubtful, "c": doubtful}, 105)
    returning = isolation_of(cut_off, {"a": HEALTHY, "b": doubtful, "c": HEALTHY}, 1000)
    assert (returning.isolated, set(returning.doubtful)) == (True, {"b"})
    assert isolation_of(returning, {"a": HEALTHY, "b": doubtful, "c": HEALTHY}, 1006).isolated
    assert not isolation_of(returning, {"a": HEALTHY, "b": HEALTHY, "c": HEALTHY}, 1006).isolated
    assert not isolation_of(returning, {"a": HEALTHY, "b": doubtful, "c": HEALTHY}, 1008).isolated
    again = isolation_of(returning, {"a": doubtful, "b": doubtful, "c": HEALTHY}, 1002)
    assert isolation_of(again, {"a": HEALTHY, "b": doubtful, "c": HEALTHY}, 1009).isolated


def test_one_lost_member_of_two_or_sequential_losses_are_not_isolation() -> None:
    doubtful = missed(HEALTHY, 102, 104)
    assert not isolation_of(Isolation(), {"a": doubtful, "b": HEALTHY}, 105).isolated
    later = missed(after_answer(HEALTHY, 200), 202, 204)
    assert not isolation_of(Isolation(), {"a": doubtful, "b": later, "c": HEALTHY, "d": HEALTHY}, 205).isolated


def test_member_lost_long_ago_does_not_prolong_isolation() -> None:
    dead, doubtful = missed(HEALTHY, 102, 104), missed(after_answer(HEALTHY, 900), 902, 904)
    members = {"a": dead, "b": dead, "c": doubtful, "d": doubtful}
    cut_off = isolation_of(Isolation(), members, 905)
    assert (cut_off.isolated, set(cut_off.doubtful)) == (True, {"c", "d"})
    assert isolation_of(cut_off, members, 2000).isolated
    back = after_answer(doubtful, 2001)
    assert not isolation_of(cut_off, {**members, "c": back, "d": back}, 2001).isolated


def test_losing_the_last_reachable_member_counts_as_isolation() -> None:
    dead, doubtful = missed(HEALTHY, 102, 104), missed(after_answer(HEALTHY, 900), 902, 904)
    cut_off = isolation_of(Isolation(), {"a": dead, "b": doubtful}, 905)
    assert (cut_off.isolated, set(cut_off.doubtful)) == (True, {"b"})
    returning = isolation_of(cut_off, {"a": after_answer(dead, 1000), "b": doubtful}, 1000)
    assert not isolation_of(returning, {"a": after_answer(dead, 1000), "b": doubtful}, 1008).isolated
    assert not isolation_of(cut_off, {"a": dead, "b": after_answer(doubtful, 1000)}, 1000).isolated
    assert not isolation_of(Isolation(), {"b": doubtful}, 905).isolated


def locked_out(health: Health, *times: float, is_confirmed_lost: bool = False) -> Health:
    for now in times:
        health = after_lockout(health, now, Miss("x509", CERTIFICATE_REJECTED), is_confirmed_lost=is_confirmed_lost)
    return health


def test_member_that_answers_with_a_certificate_error_is_lost_only_when_it_falls_silent() -> None:
    suspect = locked_out(HEALTHY, *range(102, 200, 2))

    assert [locked_out(HEALTHY, 102).phase, suspect.phase] == [READY, SUSPECT]
    assert missed(suspect, 200, 202).phase == SUSPECT, "its API server may only be restarting"
    assert (lost := missed(suspect, 200, 202, 204, 206)).phase == UNREACHABLE
    assert locked_out(lost, 208).phase == SUSPECT
    assert {locked_out(health, 208, is_confirmed_lost=True).phase for health in (suspect, lost)} == {UNREACHABLE}


def test_members_that_answer_with_certificate_errors_suspend_no_other_failover() -> None:
    members = dict.fromkeys("ab", locked_out(HEALTHY, 102, 104)) | dict.fromkeys("cd", HEALTHY)

    assert not isolation_of(Isolation(), members, 104).isolated
