"""Which problems a member's turn causes, delays and explains."""

import datetime as dt

import msgspec
import pytest

from cluster.machinery.timestamps import parse_time
from cluster.problems import Problem
from federation.membership.turns import Phase, Turn
from federation.problems.maintenance import of_maintenance, quiet_expected

START = "2027-01-03T02:00:00Z"


def after(minutes):
    return parse_time(START) + dt.timedelta(minutes=minutes)


def east(health="Ready", phase=Phase.GRANTED, request="window/1"):
    turn = msgspec.to_builtins(Turn(request, 300, START, START, phase, affected=("shop/db", "wiki/db")))
    conditions = [{"type": "Ready", "lastTransitionTime": START}]
    return {"metadata": {"name": "east"}, "status": {"phase": health, "turn": turn, "conditions": conditions}}


@pytest.mark.parametrize(
    ("reason", "subject", "delay", "is_explained"),
    [
        ("FailoverWouldFail", "shop/db", 600, True),
        ("FailoverWouldFail", "wiki/db", 600, False),
        ("FailoverWouldFail", "unrelated/db", 0, False),
        ("ReplicaNotFresh", "unrelated/db", 0, False),
        ("ApplicationDown", "shop/db", 0, False),
        ("HostDown", "shared", 600, True),
        ("HostDown", "later", 600, False),
    ],
)
def test_a_member_that_reboots_quiets_only_what_it_has_caused(reason, subject, delay, is_explained):
    problems = [Problem("MemberLost", "", subject="east"), Problem(reason, "", subject=subject)]

    lost, other = quiet_expected(problems, [east("Unreachable")], {"shared": after(0), "later": after(20)}, ["wiki/db"])

    assert (other.delay, other.is_explained) == (delay, is_explained)
    assert "Host shared" in lost.message
    assert lost.message.endswith("no standby: shop/db.")


@pytest.mark.parametrize(
    ("cluster", "minutes", "commands"),
    [
        (east(), 359, []),
        (east(), 361, ["provision status east"]),
        (east("Unreachable"), 361, []),
        (east(phase=Phase.WAITING), 361, []),
        (east(phase=Phase.LEAVING, request="remedy/disk"), 61, ["kubectl delete clusterremedy disk"]),
        (east(phase=Phase.RETURNING, request="remedy/disk"), 61, ["provision status east"]),
    ],
)
def test_a_turn_that_holds_the_others_for_long_is_reported_with_the_way_out(cluster, minutes, commands):
    found = [(each.reason, each.command) for each in of_maintenance([cluster], after(minutes))]
    assert found == [("MaintenanceStalled", command) for command in commands]
