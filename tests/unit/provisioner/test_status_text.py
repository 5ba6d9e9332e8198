"""`provision status` reports failures and unfinished operations together with the command that fixes them."""

import dataclasses
import datetime as dt
import pathlib
from typing import Any

import pytest

from provisioner.actions.settings import roll_out
from provisioner.actions.status.model import ClusterStatus, HostStatus
from provisioner.actions.status.text import status_lines
from provisioner.actions.status.unfinished import unfinished_work
from provisioner.actions.upgrade.state import describe_upgrade, upgrade_state
from provisioner.bundle.model import Bundle
from provisioner.execution.ledger import Ledger, read_entries
from provisioner.operation_record import CaRotation, Joining, MasterChange, Restore, Stage, record_operation
from provisioner.phases.encryption_keys import make_key, write_keys
from provisioner.releases import begin_upgrade, earlier_release, end_upgrade, keep_release, read_release_state
from provisioner.state import ClusterHome, ClusterRecord

RECORD = ClusterRecord(provider="local", nodes=3, subnet="10.89.0.0/24")
BEGAN = dt.datetime(2026, 1, 2, 3, 4, tzinfo=dt.UTC)


@pytest.mark.parametrize(("kind", "command"), [("cluster", "cluster c"), ("federation", "cluster --federation c")])
def test_stopped_machine_is_reported_with_its_fix(kind: str, command: str) -> None:
    host = HostStatus("c-1", "192.0.2.1", ["etcd"], "stopped", reachable="the machine is stopped")

    lines = status_lines(ClusterStatus("c", kind, "local", False, [], [host]))

    assert lines[3:] == [
        "c-1: the machine is stopped.",
        "What to do:",
        "1. c-1 is not running.",
        f"   provision {command}",
    ]


def said(home: ClusterHome, **known: Any) -> list[str]:
    return [entry.said for entry in unfinished_work(home, **known)]


def test_unfinished_operations_are_listed_with_their_resume_command(tmp_path: pathlib.Path) -> None:
    home = ClusterHome(tmp_path, "c")
    home.write_record(RECORD)
    record_operation(home, Joining("provision nodes add c", ("rejected",)))
    assert said(home) == []

    record_operation(home, Restore("x", "s.db", floor=1, without=("c-3",)))
    record_operation(home, MasterChange("provision nodes replace c c-2", (), ("c-2",), (), RECORD))
    record_operation(
        home,
        Joining(
            "provision nodes add c",
            (
                "c-3",
                "c-2",
            ),
        ),
    )
    record_operation(home, CaRotation(Stage.TRUST, whole=False))
    write_keys(home.pki, [make_key("key2"), make_key("key1")])

    assert said(home) == [
        "An etcd restore is unfinished: `provision etcd restore c s.db --without c-3` resumes it.",
        "Masters of cluster c are being changed: `provision nodes replace c c-2` resumes it.",
        "Nodes c-2, c-3 did not finish joining c: `provision nodes add c` resumes it.",
        "The rotation was interrupted before completing stage trust: `provision certs rotate-ca c` resumes it.",
        "Several Secret encryption keys are in use: `provision secrets rotate-key c` removes all but one.",
    ]
    home.write_record(dataclasses.replace(RECORD, destroying=True))
    assert said(home) == ["Cluster c is partially destroyed: `provision destroy c` resumes it."]


def cut_off(home: ClusterHome, verb: str, what: str, typed: str) -> None:
    """Record a run of this command that made a change and was killed."""
    ledger = Ledger(home.ledger, verb, clock=lambda: BEGAN)
    ledger.write("run-begun", what=what, command=f"provision {typed}")
    ledger.write("begun", action="c-3/drain", host="c-3", what="evict its Pods")


@pytest.mark.parametrize(
    ("verb", "what", "typed"),
    [
        ("converge", "converge c", "cluster c --nodes=3"),
        ("nodes remove", "remove c-3", "nodes remove c c-3"),
        ("os-update", "bring packages to 4 hosts", "os-update c"),
        ("etcd replace", "replace c-2", "etcd replace c c-2"),
        ("etcd repair", "repair etcd", "etcd repair c"),
        ("rotate-key", "rotate the Secret encryption key", "secrets rotate-key c"),
    ],
)
def test_killed_run_is_reported_until_the_same_command_succeeds(
    tmp_path: pathlib.Path, verb: str, what: str, typed: str
) -> None:
    home = ClusterHome(tmp_path, "c")
    home.write_record(RECORD)
    cut_off(home, verb, what, typed)

    assert said(home) == [
        f"A run to {what} did not finish, started 2026-01-02 03:04 UTC: `provision {typed}` resumes it."
    ]
    [entry] = unfinished_work(home)
    assert (entry.command, entry.since) == (f"provision {typed}", "2026-01-02T03:04:00+00:00")

    with Ledger(home.ledger, verb).running(what):
        pass
    assert said(home) == []


def test_failed_change_of_settings_is_not_advised_again(tmp_path: pathlib.Path) -> None:
    home = ClusterHome(tmp_path, "c")
    home.write_record(RECORD)
    cut_off(home, "converge", "converge c", "cluster c --inventory=bad.yaml")
    Ledger(home.ledger, "converge").write("run-failed", why=f"c-1: {roll_out.FAILED} and were rolled back")

    assert [entry.command for entry in unfinished_work(home)] == ["provision cluster c"]


def test_uncordoned_host_is_no_longer_reported_as_being_removed(tmp_path: pathlib.Path) -> None:
    home = ClusterHome(tmp_path, "c")
    home.write_record(RECORD)
    cut_off(home, "nodes remove", "remove c-3", "nodes remove c c-3")

    Ledger(home.ledger, "nodes remove", run=next(read_entries(home.ledger)).run).write(
        "done", action="c-1/free", host="c-1"
    )

    assert said(home, present=["c-3"]) == [], "the state of the master does not matter"


def test_host_that_was_replaced_is_no_longer_reported_as_being_removed(tmp_path: pathlib.Path) -> None:
    home = ClusterHome(tmp_path, "c")
    home.write_record(dataclasses.replace(RECORD, absent=("c-3",)))
    cut_off(home, "nodes remove", "remove c-3", "nodes remove c c-3")

    assert said(home) == []


def test_killed_run_that_changed_nothing_is_not_reported(tmp_path: pathlib.Path) -> None:
    home = ClusterHome(tmp_path, "c")
    home.write_record(RECORD)
    ledger = Ledger(home.ledger, "os-update")
    ledger.write("run-begun", what="bring packages to 4 hosts")
    ledger.write("begun", action="snapshot", what="take a snapshot of etcd")

    assert said(home) == []


def begun(home: ClusterHome, digest: str, *, back: bool = False) -> str:
    """Return the status message of an interrupted upgrade to this release."""
    begin_upgrade(home, Bundle(digest), back=back)
    state = upgrade_state(home, read_release_state(home), {"c-1": digest, "c-2": "another"})
    assert state is not None
    return describe_upgrade(state)


def test_interrupted_rollback_is_resumed_by_the_same_command(tmp_path: pathlib.Path) -> None:
    home = ClusterHome(tmp_path, "c")
    for digest in ("old", "new"):
        keep_release(home, Bundle(digest))

    assert begun(home, "newer").endswith("Run `provision upgrade c` to resume, or with --back to roll back to new.")
    assert earlier_release(home) == "new"
    # Rolling back an unfinished upgrade has no other possible target.
    assert begun(home, "new", back=True) == (
        "The rollback to new did not finish. Done: c-1; remaining: c-2. Run `provision upgrade c --back` to resume."
    )
    assert earlier_release(home) == "new"
    end_upgrade(home)
    # Roll back a completed upgrade.
    assert begun(home, earlier_release(home), back=True).endswith(
        "Run `provision upgrade c --back` to resume, or with --to new to return to that release."
    )
    assert earlier_release(home) == "old"
    assert begun(home, "old").endswith("--back` to resume, or with --to new to return to that release.")
