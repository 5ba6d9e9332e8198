"""One cause is one message, and ordinary work is none."""

import math

import pytest
from msgspec.structs import replace

from cluster.machinery.timestamps import format_time, from_unix
from cluster.notifications import incidents, tracking
from cluster.problems import Findings, Problem, Ref, Severity

START = 1_800_000_000
NODE = Ref("Node", name="a")
DEAD = Problem("NotReady", "Node a is down.", about=NODE, grace=60, delay=300, can_explain=True)
REBOOT = replace(DEAD, is_planned=True, grace=600, delay=600)


def down(name="web", cause=NODE, namespace="shop"):
    about = Ref("Deployment", namespace, name)
    return Problem("Down", "No Pod.", about=about, severity=Severity.CRITICAL, caused_by=cause, grace=20, delay=45)


def run(*phases):
    """Run a pass every five seconds through (seconds, problems). Return the messages and all that was ever shown."""
    tracked, open_incidents, sent, shown, now = {}, [], [], {}, START
    for seconds, problems in phases:
        for _ in range(seconds // 5):
            tracked = tracking.advance(tracked, Findings(problems), now)
            current = tracking.shown_in(tracked, now)
            shown |= {each.subject: each for each in current}
            open_incidents = incidents.advance(open_incidents, Findings(current), ["hook"], now)
            for message in list(incidents.owed(open_incidents, "hook")):
                sent.append(
                    (now - START, "resolved" if message.has_ended else message.problem.severity, message.problem)
                )
                open_incidents = incidents.mark_delivered(open_incidents, message, "hook")
            now += 5
    return sent, shown


def test_a_dead_node_with_twenty_applications_is_one_message_and_their_recovery_is_none():
    applications = [down(f"app-{number:02}") for number in range(20)]
    ingress = Problem("NoBackend", "", about=Ref("Ingress", "shop", "z"), caused_by=applications[0].about)

    sent, shown = run((200, [DEAD, ingress, *applications]), (30, [down("app-00", None), ingress]), (60, []))

    assert [(time, state, problem.subject) for time, state, problem in sent[:1]] == [(45, "critical", "Node a")]
    assert [state for _, state, _ in sent] == ["critical", "resolved"]
    assert sent[0][2].message.endswith("shop/app-03, Deployment shop/app-04 and 16 more.")
    assert shown["Deployment shop/app-19"].is_explained


def test_planned_work_hides_what_it_stops_until_it_is_stuck():
    assert run((500, [REBOOT, down()]), (15, [down(cause=None)]), (60, [])) == ([], {})

    [(time, state, problem)], _ = run((700, [REBOOT, down()]))
    assert (time, state, problem.message) == (600, "critical", "Node a is down. It affects Deployment shop/web.")


def test_an_application_that_stays_down_after_its_cause_is_sent_by_itself():
    sent, _ = run((100, [REBOOT, down()]), (100, [down(cause=None)]))
    assert [(time, problem.reason) for time, _, problem in sent] == [(140, "Down")]


def test_a_warning_is_sent_again_when_it_begins_to_stop_an_application():
    sent, _ = run((400, [DEAD]), (100, [DEAD, down()]))
    assert [(time, state) for time, state, _ in sent] == [(300, "warning"), (420, "critical")]


@pytest.mark.parametrize(
    "problems",
    [
        [replace(DEAD, can_explain=False), down()],
        [down(cause=down().about)],
        [down(cause=down("db").about), down("db", down().about)],
    ],
    ids=["a mere warning", "itself", "each other"],
)
def test_no_false_explanation_keeps_an_application_from_being_sent(problems):
    sent, shown = run((60, problems))
    assert shown["Deployment shop/web"].caused_by is None
    assert "Deployment shop/web" in [problem.subject for _, _, problem in sent]


def test_a_problem_in_a_namespace_names_no_object_of_another():
    cause = down("webhook", None, "policy")
    _, shown = run((60, [cause, down(cause=cause.about)]))
    assert shown["Deployment policy/webhook"].message == "No Pod."


def test_the_time_of_a_check_counts_but_never_moves_forward():
    def since(seconds):
        return [replace(down(cause=None), since=format_time(from_unix(START + seconds)))]

    sent, _ = run((10, since(-10)), (10, since(10)), (40, since(20)))
    assert [(time, problem.since) for time, _, problem in sent] == [(35, since(-10)[0].since)]


def test_a_problem_that_is_only_shown_is_never_sent():
    sent, shown = run((60, [replace(DEAD, grace=0, delay=math.inf)]))
    assert (sent, list(shown)) == ([], ["Node a"])


def test_a_problem_that_its_check_has_called_explained_gets_its_delay_again():
    explained, alone = replace(down(cause=None), is_explained=True), down(cause=None)

    assert run((600, [explained]), (30, [alone]), (60, []))[0] == []
    assert len(run((600, [explained]), (60, [alone]))[0]) == 1
