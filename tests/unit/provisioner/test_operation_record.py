"""The record of unfinished operations, the commands that they block, and the files of earlier versions."""

import contextlib
import itertools
import json
import os
import shutil

import click
import pytest

from cluster.stored_formats import CLUSTER, OPERATION_FILES, OPERATIONS
from provisioner.cli import provision
from provisioner.errors import ProvisionError
from provisioner.operation_record import (
    _REPAIRS,
    Adoption,
    CaRotation,
    Joining,
    MasterChange,
    Move,
    Restore,
    Stage,
    end_operation,
    end_reconciled_operations,
    read_operation,
    record_operation,
    require_may_start,
    unfinished_operations,
)
from provisioner.state import ClusterHome, ClusterRecord
from tests.packages import ROOT

RECORD = ClusterRecord(provider="local", nodes=3, subnet="10.89.0.0/24")
HOSTS = ("c-1", "c-2", "c-3")
ADOPTION = Adoption(Stage.SIGN, "provision adopt c --inventory=hosts.yaml")
MOVE, RESTORED_MOVE = (Move(RECORD, RECORD, "s", is_restored=is_restored) for is_restored in (False, True))
RESTORE, BEGUN_RESTORE = (Restore("x", "s", without=("c-3",), has_replaced_data=has) for has in (True, False))
CHANGE = MasterChange("provision nodes remove c c-2", (), ("c-2",), (), RECORD)
JOINING = Joining("provision nodes add c", ("c-3",))
ROTATION = CaRotation(Stage.SIGN, whole=False, back=True)
REPAIRS = {"etcd restore", "certs rotate", "machines start"}
VERBS = REPAIRS | {"cluster", "nodes add", "pools update", "upgrade", "certs rotate-ca", "secrets rotate-key"}


@pytest.fixture
def home(tmp_path):
    home = ClusterHome(tmp_path, "c")
    home.write_record(RECORD)
    return home


def record(home, *operations):
    for operation in operations:
        record_operation(home, operation)


def may_start(home, verb, command=""):
    try:
        require_may_start(home, verb, command, HOSTS)
    except ProvisionError:
        return False
    return True


@pytest.mark.parametrize(
    ("operation", "allowed"),
    [
        (ADOPTION, set()),
        (MOVE, REPAIRS),
        (RESTORED_MOVE, VERBS),
        (RESTORE, REPAIRS),
        (BEGUN_RESTORE, REPAIRS | {"cluster"}),
        (CHANGE, REPAIRS),
        (JOINING, VERBS - {"nodes add"}),
        (ROTATION, VERBS),
    ],
)
def test_operation_blocks_other_commands_until_it_ends(home, operation, allowed):
    record(home, operation)

    assert unfinished_operations(home, HOSTS) == [operation]
    assert {verb for verb in VERBS if may_start(home, verb)} == allowed
    assert may_start(home, operation.verb, operation.resume_command(home))

    end_operation(home, type(operation))
    assert all(may_start(home, verb) for verb in VERBS)
    assert not home.operations.exists()


def test_every_repair_is_a_command():
    for verb in _REPAIRS:
        first, *others = verb.split()
        command = provision.get_command(None, first) or provision.get_command(None, "federation").commands[first]
        assert all(isinstance(command, click.Group) and word in command.commands for word in others), verb


def test_restore_is_resumed_before_the_change_of_masters_that_it_interrupted(home):
    record(home, JOINING, CHANGE, RESTORE)

    with pytest.raises(ProvisionError, match="Run `provision etcd restore c s --without c-3` again first"):
        require_may_start(home, "nodes remove", CHANGE.command, HOSTS)
    end_operation(home, Restore)
    assert may_start(home, "nodes remove", CHANGE.command)


def test_hosts_that_are_not_in_the_cluster_record_are_not_joining(home):
    record(home, Joining("provision nodes add c", ("c-4",)))

    assert may_start(home, "nodes add", "provision nodes add c --count=2")


def test_reconciling_ends_only_what_it_finishes_or_undoes(home):
    record(home, RESTORED_MOVE, BEGUN_RESTORE, JOINING, ROTATION)
    end_reconciled_operations(home)
    assert unfinished_operations(home, HOSTS) == [ROTATION]

    record(home, RESTORE)
    end_reconciled_operations(home)
    assert unfinished_operations(home, HOSTS) == [RESTORE, ROTATION]


def test_rotation_stays_with_the_keys_of_a_destroyed_cluster(home):
    record(home, ROTATION)
    home.snapshots.mkdir()
    (home.snapshots / "s").touch()

    home.remove(snapshots=False)

    assert (home.read_record(), read_operation(home, CaRotation)) == (None, ROTATION)


@pytest.mark.parametrize("content", [[], {"joining": {}}, {"other": {}}, {"ca_rotation": {"stage": "later"}}])
def test_corrupt_record_is_reported(home, content):
    header = {"format": OPERATIONS.number}
    home.operations.write_text(json.dumps(content and header | content))

    with pytest.raises(ProvisionError, match=r"cannot read .*changing\.json"):
        read_operation(home, Joining)


def old_home(folder):
    """Return a state with a change of masters, a move, joining workers and a rotation in separate files."""
    home = ClusterHome(folder, "dev")
    shutil.copytree(ROOT / "tests" / "released" / "format_1" / "6a492dfa", home.path)
    (home.path / "joining.json").write_text(json.dumps({"command": JOINING.command, "coming": JOINING.coming}))
    (home.pki / "rotation").mkdir(parents=True)
    (home.pki / "rotation" / "stage.json").write_text(json.dumps({"stage": "sign", "whole": False, "back": True}))
    return home


def test_crash_during_the_migration_loses_no_operation(tmp_path, monkeypatch):
    before = unfinished_operations(old_home(tmp_path / "before"), HOSTS)
    assert [type(operation) for operation in before] == [Move, MasterChange, Joining, CaRotation]
    for allowed_changes in itertools.count():
        home, changes = old_home(tmp_path / str(allowed_changes)), itertools.count()

        def until_crash(function, changes=changes, allowed_changes=allowed_changes):
            def change(*arguments):
                if next(changes) >= allowed_changes:
                    raise KeyboardInterrupt
                function(*arguments)

            return change

        with monkeypatch.context() as patched, contextlib.suppress(KeyboardInterrupt):
            for name in ("replace", "unlink"):
                patched.setattr(os, name, until_crash(getattr(os, name)))
            end_operation(home, Joining)
            break
        assert unfinished_operations(home, HOSTS) == before

    assert allowed_changes > 5
    assert unfinished_operations(home, HOSTS) == [operation for operation in before if operation != JOINING]
    assert not any((home.path / name).exists() for name in OPERATION_FILES)


def test_earlier_versions_meet_a_newer_format_in_both_files_that_they_read(tmp_path):
    home = old_home(tmp_path)

    record(home, RESTORE)

    formats = [json.loads((home.path / name).read_text())["format"] for name in ("cluster.json", "changing.json")]
    assert formats == [CLUSTER.number, OPERATIONS.number]
    assert min(formats) > 1
