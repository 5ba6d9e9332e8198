"""`provision status` advises first the command that removes the cause, and never treats an unknown host as lost."""

import dataclasses
import shlex

import click
import pytest
from hypothesis import given, strategies as st

from provisioner.actions.status.advice import advise
from provisioner.actions.status.model import NO_API, ClusterStatus, HostStatus
from provisioner.actions.status.text import status_json, status_lines
from provisioner.actions.status.unfinished import Unfinished
from provisioner.cli import provision

WELL = {}
STOPPED = {"machine": "stopped", "reachable": "the machine is stopped"}
DELETED = {"machine": "absent", "reachable": "the machine is absent"}
SILENT = {"reachable": "no response within 8 s", "etcd": "unknown", "apiserver": "timed out", "node": NO_API}
NO_SSH = {"reachable": "no response within 8 s", "etcd": "unknown"}
IDLE = {"idle_units": ["kubelet"]}
EMPTY = {"idle_units": ["etcd"], "etcd": "unhealthy", "etcd_lacks_data": True}
KEPT = {"idle_units": ["etcd"], "was_reinstalled": True, "has_surviving_etcd_data": True}
FULL = {"etcd": "unhealthy", "alarms": ["NOSPACE"]}
CORRUPT = {"etcd": "unhealthy", "alarms": ["CORRUPT"]}
BEHIND = {"clock_skew": -86400.0 * 70}
ROTATION = Unfinished("It did not finish.", "provision certs rotate-ca c", summary="A rotation is unfinished.")
RESTORE = Unfinished("It did not finish.", "provision etcd restore c s", summary="A restore.", is_exclusive=True)


def observed(*masters, worker=WELL, **more):
    master = HostStatus("", "", ["control_plane", "etcd", "node"], "running", etcd="healthy", apiserver="ready")
    hosts = [
        dataclasses.replace(master, **{"name": f"m{number}", "node": "Ready", **fault})
        for number, fault in enumerate(masters, 1)
    ]
    node = {key: value for key, value in worker.items() if key not in ("etcd", "apiserver")}
    hosts.append(dataclasses.replace(HostStatus("w", "", ["node"], "running", node="Ready"), **node))
    return ClusterStatus("c", "cluster", "local", not any([*masters, worker]), [], hosts, **more)


@pytest.mark.parametrize(
    ("status", "command"),
    [
        (observed(FULL, WELL, WELL, worker=IDLE, unfinished=[ROTATION]), "etcd repair c"),
        (observed(WELL, CORRUPT, WELL), "etcd repair c --replace m2"),
        (observed(STOPPED, STOPPED, STOPPED), "cluster c"),
        (observed(WELL, worker=DELETED), "cluster c"),
        (observed(DELETED, was_created=False), "cluster c"),
        (observed(WELL, EMPTY, WELL), "etcd repair c --replace m2"),
        (observed(WELL, DELETED, WELL), "nodes replace c m2 --dead"),
        (observed(EMPTY, DELETED, WELL), "etcd restore c --from-data-dir m3 --without m2"),
        (observed(EMPTY, STOPPED, WELL), "machines start c m2"),
        (observed(EMPTY), "etcd restore c"),
        (observed(KEPT, KEPT, SILENT), "cluster c --without m3"),
        (observed(DELETED), "etcd restore c --on-new-hosts"),
        (observed({"apiserver": "expired"}, invalid_certificates=["admin"]), "certs rotate c --due"),
        (observed(STOPPED, invalid_certificates=["admin"]), "cluster c"),
        (observed(IDLE, invalid_authorities=["ca"], invalid_certificates=["admin"]), "certs rotate-ca c"),
        (observed(IDLE, unfinished=[ROTATION]), "certs rotate-ca c"),
        (observed(STOPPED, unfinished=[ROTATION]), "cluster c"),
        (observed(EMPTY, STOPPED, IDLE, unfinished=[RESTORE]), "etcd restore c s"),
        (observed(WELL, lacks_snapshot_copy=True), "etcd snapshot c --collect"),
    ],
)
def test_first_advice_removes_the_cause(status, command):
    first = advise(status)[0]

    assert (first.command, first.manual_step) == (f"provision {command}", "")
    assert f"   provision {command}" in status_lines(status)
    assert status_json(status)["advice"][0]["command"] == first.command


def test_stopped_cloud_instance_is_not_started_with_the_command_for_local_machines():
    first = advise(dataclasses.replace(observed(EMPTY, STOPPED, WELL), provider="aws"))[0]

    assert (first.command, first.manual_step) == ("provision status c", "Start m2 with the provider's own tools.")


def test_healthy_cluster_needs_no_advice():
    assert advise(observed(WELL, WELL, WELL)) == []


def test_masters_that_serve_are_not_given_up_when_ssh_times_out():
    text = "\n".join(status_lines(observed(NO_SSH, NO_SSH, NO_SSH)))

    assert "Check the SSH access to m1, m2, m3." in text
    assert "runbook" not in text


@pytest.mark.parametrize(
    ("status", "runbook"),
    [
        (observed(WELL, worker=SILENT), "replace_worker"),
        (observed(WELL, WELL, SILENT), "replace_master"),
        (observed(WELL, SILENT, SILENT), "lost_quorum"),
        (observed(SILENT), "restore_on_new_hosts"),
    ],
)
def test_silent_hosts_point_to_the_runbook_for_their_loss(status, runbook):
    [advice] = advise(status)

    assert f"`provision runbook show {runbook}`" in advice.manual_step
    assert "NotReady" not in "\n".join(status_lines(status))


def test_running_change_of_a_colleague_is_not_reported_as_interrupted():
    held = {"worked_on_by": "ci@runner, process 7 (provision cluster)", "lock_id": "a1"}
    status = observed(IDLE, unfinished=[ROTATION.while_locked()], **held)

    [advice] = advise(status)

    assert (advice.command, "ci@runner, process 7" in advice.reason) == ("provision status c", True)
    assert "`provision state unlock c --id a1`" in advice.manual_step
    assert "did not finish" not in "\n".join(status_lines(status))


def test_wrong_clock_comes_before_certificates_that_seem_expired():
    [advice] = advise(observed(BEHIND, invalid_certificates=["admin"]))

    assert advice.reason == "m1: its clock is 70 days behind this machine's."


faults = st.sampled_from([WELL, STOPPED, DELETED, SILENT, NO_SSH, IDLE, EMPTY, FULL, CORRUPT])


def parse(words):
    """Raise if `provision` does not accept these arguments."""
    command = provision
    while isinstance(command, click.Group):
        command, words = command.get_command(click.Context(command), words[0]), words[1:]
    command.make_context("provision", words)


@given(st.lists(faults, min_size=1, max_size=5), st.sampled_from([WELL, STOPPED, DELETED, SILENT, IDLE]))
def test_every_fault_gets_valid_commands_that_give_up_no_unknown_host(masters, worker):
    status = observed(*masters, worker=worker)
    unknown = {host.name for host in status.hosts if host.is_unknown}

    advice = advise(status)

    assert bool(advice) is not status.healthy
    for entry in advice:
        words = shlex.split(entry.command)[1:]
        parse(words)
        assert not unknown & set(words)
        assert not (unknown - {"w"} and words[1].startswith("restore"))
