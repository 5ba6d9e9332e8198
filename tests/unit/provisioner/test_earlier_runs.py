"""What versions up to 0.2.0 left unfinished in their ledger and key file becomes a part of the operation record."""

import datetime as dt
import json

import pytest

from provisioner.actions.autoscaler.delegation import delegated_files
from provisioner.actions.open_runs import begin_run, end_runs, open_runs
from provisioner.actions.status.unfinished import unfinished_work
from provisioner.execution.ledger import Ledger
from provisioner.operation_record import CaRotation, OpenRun, RunKind, Stage, record_operation
from provisioner.phases.encryption_keys import make_key, write_keys
from provisioner.phases.offsite.state import state_digest
from provisioner.sharing.archive import read_files
from provisioner.state import ClusterHome, ClusterRecord

BEGAN = dt.datetime(2026, 1, 2, 3, 4, tzinfo=dt.UTC)


@pytest.fixture
def home(tmp_path):
    home = ClusterHome(tmp_path, "c")
    home.write_record(ClusterRecord(provider="local", nodes=3, subnet="10.89.0.0/24"))
    return home


def cut_off(home, verb, what, command, action="c-3/drain"):
    ledger = Ledger(home.ledger, verb, clock=lambda: BEGAN)
    ledger.write("run-begun", what=what, command=command and f"provision {command}")
    ledger.write("begun", action=action)
    return ledger


def commands(home):
    return [work.command.removeprefix("provision ") for work in unfinished_work(home)]


@pytest.mark.parametrize(
    ("verb", "what", "logged", "advised", "leaving"),
    [
        ("converge", "converge c", "cluster c --nodes=3", "cluster c --nodes=3", ()),
        ("converge", "converge c", "cluster c --inventory=gone.yaml", "cluster c", ()),
        ("nodes remove", "remove c-2, c-3", "nodes remove c c-2 c-3", "nodes remove c c-2 c-3", ("c-2", "c-3")),
        ("nodes remove", "remove c-3", "nodes remove c c-3 --dead", "nodes remove c c-3 --dead", ()),
        ("nodes remove", "remove c-3", "", "nodes remove c c-3", ()),
        ("nodes remove", "remove c-3", "pools autoscale c '--apply={}'", "cluster c", ()),
        ("rotate-key", "rotate the key", "", "secrets rotate-key c", ()),
    ],
)
def test_run_in_the_ledger_is_reported_until_it_succeeds(home, verb, what, logged, advised, leaving):
    cut_off(home, verb, what, logged)

    [work] = unfinished_work(home)
    assert (work.command, work.since, work.leaving_hosts) == (f"provision {advised}", BEGAN.isoformat(), leaving)
    assert not home.operations.exists(), "status does not hold the lock"

    end_runs(home, verb=verb)
    assert commands(home) == []


def test_first_change_stores_the_earlier_runs(home):
    cut_off(home, "os-update", "update", "os-update c")
    write_keys(home.pki, [make_key("key2"), make_key("key1")])

    begin_run(home, RunKind.ETCD_REPAIR, OpenRun("repair etcd", "provision etcd repair c"))
    home.ledger.unlink()

    assert commands(home) == ["secrets rotate-key c", "os-update c", "etcd repair c"]
    end_runs(home, verb="rotate-key")
    assert commands(home) == ["os-update c", "etcd repair c"]


def test_runs_that_were_completed_or_changed_nothing_are_left_out(home):
    cut_off(home, "os-update", "update", "os-update c", action="snapshot")
    cut_off(home, "etcd repair", "repair etcd", "etcd repair c")
    cut_off(home, "etcd restore", "restore s", "etcd restore c").write("run-ended")

    assert open_runs(home) == {}


def test_failed_settings_are_not_advised_again(home):
    cut_off(home, "converge", "converge c", "cluster c --nodes=3")
    ledger = cut_off(home, "converge", "converge c", f"cluster c --inventory={__file__}")
    ledger.write("run-failed", why="c-1: the new settings failed and were rolled back")

    assert commands(home) == ["cluster c"]


def test_restore_keeps_the_options_that_only_the_ledger_has(home):
    home.operations.write_text(json.dumps({"format": 7, "restore": {"id": "x", "snapshot": "s"}}))
    cut_off(home, "etcd restore", "restore s", "etcd restore c s --release=old")

    assert commands(home) == ["etcd restore c s --release=old"]


@pytest.mark.parametrize("is_rotating", [False, True])
def test_runs_change_neither_the_offsite_copy_nor_the_state_of_the_autoscaler(home, is_rotating):
    if is_rotating:
        record_operation(home, CaRotation(Stage.TRUST))
    before = state_digest(read_files(home)), delegated_files(home)

    begin_run(home, RunKind.OS_UPDATE, OpenRun("update", "provision os-update c"))

    assert (state_digest(read_files(home)), delegated_files(home)) == before
    assert ("changing.json" in before[1]) == is_rotating
