"""Incidents, receivers and the problems that objects show."""

import base64
import datetime as dt
import random

import msgspec
import pytest

from cluster.machinery.timestamps import format_time, from_unix
from cluster.notifications.incidents import (
    MAX_INCIDENTS,
    RETRY_SECONDS,
    advance,
    decode_incidents,
    encode_incidents,
    mark_delivered,
    owed,
)
from cluster.notifications.receivers import receivers_in
from cluster.problems import Findings, Problem, Severity, exit_code
from federation.api.records.application import states_of
from federation.problems.find import Observed, find_problems

EPOCH = "1970-01-01T00:00:00Z"
LOST = Problem("MemberLost", "lost", subject="east", severity=Severity.CRITICAL, since=EPOCH)
NOW = dt.datetime(2026, 12, 30, 12, tzinfo=dt.UTC)


def messages_of(passes, is_up=lambda: True):
    """Return (pass, has_ended, ID) of each message. The passes are ten seconds apart."""
    incidents, sent = [], []
    for number, findings in enumerate(passes):
        incidents = advance(incidents, findings, ["hook"], 10.0 * number)
        for message in list(owed(incidents, "hook")):
            if not is_up():
                break
            sent.append((number, message.has_ended, message.id))
            incidents = mark_delivered(incidents, message, "hook")
    return sent


def timeline(text, problem=LOST):
    """Return a pass for each sign. The problem begins again with each series of x."""
    starts = (10 * (text.rfind(".", 0, number) + 1) for number in range(len(text)))
    problems = (msgspec.structs.replace(problem, since=format_time(from_unix(start))) for start in starts)
    return [Findings([each] * (sign == "x")) for each, sign in zip(problems, text, strict=True)]


@pytest.mark.parametrize(
    ("text", "delay", "expected"),
    [
        ("xxx.....", 0, [(0, False), (6, True)]),
        ("x..x..x....", 0, [(0, False), (10, True)]),
        ("xx.xx.....", 20, []),
        ("xxx....", 20, [(2, False), (6, True)]),
        ("x....x", 0, [(0, False), (4, True), (5, False)]),
    ],
)
def test_when_messages_are_sent(text, delay, expected):
    sent = messages_of(timeline(text, msgspec.structs.replace(LOST, delay=delay)))
    assert [message[:2] for message in sent] == expected


@pytest.mark.parametrize("seed", range(20))
def test_a_receiver_that_often_fails_gets_the_same_messages_in_the_same_order(seed):
    chance = random.Random(seed)
    passes = timeline("".join(chance.choices("x.", (1, 4), k=100)) + "." * 200)

    sent = messages_of(passes, lambda: chance.random() < 0.3)

    assert [message[1:] for message in sent] == [message[1:] for message in messages_of(passes)] != []


def test_problems_within_their_delay_are_not_stored_and_are_never_too_many():
    flood = [msgspec.structs.replace(LOST, subject=str(number), delay=60) for number in range(2 * MAX_INCIDENTS)]
    assert advance([], Findings(flood), ["hook"], 30) == []


def test_only_the_stored_incidents_that_were_open_are_continued():
    [stored] = msgspec.json.decode(encode_incidents(advance([], Findings([LOST]), ["hook"], 0)))
    pending = {"problem": {"kind": "Slow", "message": "", "delay": 60}, "since": 0}
    assert [each.problem.key for each in decode_incidents(msgspec.json.encode([pending, stored]))] == [LOST.key]


def test_attempts_stop_a_day_after_the_end():
    incidents = []
    for now, problems in ((0, [LOST]), (10, []), (40, [])):
        incidents = advance(incidents, Findings(problems), ["hook"], now)
    assert len(list(owed(incidents, "hook"))) == 2
    assert advance(incidents, Findings([]), ["hook"], 10 + RETRY_SECONDS) == []


def test_a_flood_of_warnings_fits_into_a_config_map_and_leaves_room_for_a_critical_problem():
    incidents = []
    for now in range(0, 400, 20):
        flood = [Problem("Pod", "ü" * 5000, "x" * 5000, subject=f"{now // 60}-{n}", since=EPOCH) for n in range(500)]
        incidents = advance(incidents, Findings(flood), ["hook"], now)
    incidents = advance(incidents, Findings([*flood, LOST]), ["hook"], 400)

    firing = [incident.problem.reason for incident in incidents if not incident.has_ended]
    assert {"MemberLost", "TooManyProblems"} <= set(firing)
    assert len(firing) <= MAX_INCIDENTS + 1
    assert len(msgspec.json.encode(incidents)) < 2**20


@pytest.mark.parametrize(
    ("key", "value", "error"),
    [
        ("webhook.chat", b"https://127.0.0.1/hidden\r\n", ""),
        ("apprise", b"json://127.0.0.1/hidden", ""),
        ("webhok", b"https://127.0.0.1/hidden", "the key must be"),
        ("webhook", b"127.0.0.1/hidden", "http://"),
        ("heartbeat", b"http://127.0.0.1:hidden/", "http://"),
        ("webhook", b"http://127.0.0.1/hidden\nhttp://127.0.0.1/", "one URL"),
        ("alertmanager", b"", "one URL"),
        ("webhook", b"\xff\xfehidden", "http://"),
    ],
)
def test_receivers_are_checked_without_quoting_them(key, value, error):
    [receiver] = receivers_in({"data": {key: base64.b64encode(value).decode()}})
    assert (error in receiver.error, bool(receiver.error)) == (True, bool(error))
    assert "hidden" not in repr(receiver)


def schedule(**data):
    backup = {"cluster": "east", "backup": {"name": "b", "time": "2026-12-30T11:59:00Z"}}
    backup["places"] = [{"source": "Backup", "cluster": "west", "time": "2026-12-30T11:59:00Z"}]
    template = {"kind": "BackupSchedule", "namespace": "shop", "name": "db"}
    return {"spec": {"template": template, "data": backup | {"backupTime": "2026-12-30T11:59:00Z"} | data}}


def problems(phase="Ready", placements=(), certificates=()):
    east = {"metadata": {"name": "east"}, "status": {"phase": phase}}
    found = find_problems(Observed([east], placements, [], certificates, (), states_of(placements, ())), NOW)
    return [problem.reason for problem in found], exit_code([problem.severity for problem in found])


def test_a_copy_that_a_ready_member_does_not_delete_is_a_problem():
    def deleting(since):
        spec = {"template": {"kind": "ConfigMap", "name": "a"}, "tombstones": [{"cluster": "east", "since": since}]}
        return [{"spec": spec, "status": {"clusters": [{"name": "east", "state": "Deleting"}]}}]

    assert problems(placements=deleting("2026-12-30T11:59:30Z")) == ([], 0)
    assert problems(placements=deleting("2026-12-30T11:58:00Z")) == (["DeletionStuck"], 5)
    assert problems("Unreachable", deleting("2026-12-30T11:58:00Z")) == (["MemberLost"], 1)


def test_the_state_of_an_application_decides_its_problem():
    no_standby = schedule(holds=[{"reason": "NoStandby", "message": "no standby is available"}])
    assert problems(placements=[schedule()]) == ([], 0)
    assert problems(placements=[no_standby]) == (["FailoverWouldFail"], 5)
    assert problems(placements=[schedule(maxAgeSeconds=30)]) == (["FailoverWouldFail"], 5)
    assert problems("Unreachable", [no_standby]) == (["MemberLost", "FailoverBlocked"], 1)
    assert problems(placements=[schedule(holds=[{"reason": "BackupFailed", "message": "x"}])]) == (["BackupFailed"], 5)


@pytest.mark.parametrize(
    ("status", "reason", "expected"),
    [
        ("True", "Issued", ([], 0)),
        ("False", "Issuing", (["RenewalFailed"], 0)),
        ("False", "Failed", (["RenewalFailed"], 5)),
    ],
)
def test_a_certificate_is_a_problem_until_it_is_up_to_date(status, reason, expected):
    condition = {"type": "UpToDate", "status": status, "reason": reason, "message": "x"}
    certificate = {"metadata": {"namespace": "shop", "name": "tls"}, "status": {"conditions": [condition]}}
    assert problems(certificates=[certificate]) == expected


def test_an_explained_problem_neither_opens_nor_ends_an_incident():
    explained = timeline("xxxxxx", msgspec.structs.replace(LOST, is_explained=True))
    assert messages_of(explained) == []
    assert [message[:2] for message in messages_of(timeline("x") + explained)] == [(0, False)]


def test_the_loss_that_a_failover_would_cause_is_not_reported_during_one():
    behind = {"measurements": {"lossObjective": 10, "point": "2026-12-30T11:59:00Z", "pointSource": "backups"}}
    failover = {"operation": {"name": "db-failover", "uid": "1", "type": "Failover"}}
    assert "ObjectiveMissed" in problems(placements=[schedule(**behind)])[0]
    assert "ObjectiveMissed" not in problems("Unreachable", [schedule(**behind)])[0]
    assert "ObjectiveMissed" not in problems(placements=[schedule(**behind, **failover)])[0]
