"""The fields of a stored record change only together with its format number, and older formats stay readable."""

import dataclasses
import json
import re
import shutil

import pytest

from inventory.pools.model import NO_POOLS
from provisioner.actions.etcd.restore_on_new_hosts import has_begun, planned_move
from provisioner.operation_record import MasterChange, read_operation
from provisioner.state import ClusterHome, ClusterRecord
from tests.earlier_defaults import FIRST
from tests.packages import ROOT
from tests.released import stored_fields
from tests.released.stored_fields import COMMAND, FORMATS, changes_without_new_format, current_fields, recorded_fields
from tests.structure import modules


def test_fields_change_only_with_the_format_number():
    current = current_fields()

    assert changes_without_new_format(recorded_fields(), current) == []
    assert current.keys() == FORMATS.keys(), "write one record of the new format in tests/released/stored_fields.py"
    assert current == recorded_fields(), f"run `{COMMAND}`"


def test_new_field_needs_a_new_format_for_every_record_that_contains_it(monkeypatch):
    extended = dataclasses.make_dataclass(
        "Extended", [("colour", str, "")], bases=(ClusterRecord,), frozen=True, kw_only=True
    )
    example = stored_fields.example
    monkeypatch.setattr(stored_fields, "example", lambda type_: example(extended if type_ is ClusterRecord else type_))
    current = current_fields()

    problems = changes_without_new_format(recorded_fields(), current)

    assert [problem.split()[3] for problem in problems] == ["CLUSTER", "OPERATIONS"]
    assert "added: ['.colour str'], removed: []" in problems[0]
    for name in ("CLUSTER", "OPERATIONS"):
        current[name]["format"] += 1
    assert changes_without_new_format(recorded_fields(), current) == []


def test_each_format_is_written_by_one_module():
    """A second record under an existing format would be missing from the recorded fields."""
    writers = {name: set() for name in FORMATS}
    for path in modules(ROOT).values():
        for line in re.findall(r"(?:write_stored|with_version_header|missing_header)\(.*", path.read_text()):
            for name in writers.keys() & re.findall(r"\w+", line):
                writers[name].add(path)

    assert writers.pop("HOST_FILES") == set()  # written by an Ansible module
    assert {name: paths for name, paths in writers.items() if len(paths) != 1} == {}


@pytest.fixture(params=["9abb33b1", "6a492dfa"])
def old_home(request, tmp_path):
    """A state directory with the files that the code of this commit wrote. Both commits are version 0.1.0."""
    home = ClusterHome(tmp_path, "dev")
    shutil.copytree(ROOT / "tests" / "released" / "format_1" / request.param, home.path)
    return home


def test_format_1_is_read_with_defaults_and_not_rewritten(old_home, tmp_path):
    stored = {path: path.read_bytes() for path in tmp_path.rglob("*.json")}

    record, pending = old_home.read_record(), read_operation(old_home, MasterChange)
    move = planned_move(old_home, record, None, tmp_path / "dev.snapshot")

    assert (record.nodes, record.roles, record.cloud.zones) == (4, {"dev-4": ("master", "etcd")}, ("eu-west-1a",))
    assert (record.pools, record.earlier_issuers, record.kept) == (NO_POOLS, (), FIRST)
    assert (pending.going, pending.after) == (("dev-3",), dataclasses.replace(record, nodes=5))
    assert (has_begun(old_home, move), move.before, move.after) == (True, record, pending.after)
    assert {path: path.read_bytes() for path in tmp_path.rglob("*.json")} == stored


def test_format_1_gets_a_later_format_when_it_is_written(old_home):
    record = old_home.read_record()

    old_home.write_record(record)

    assert json.loads((old_home.path / "cluster.json").read_text())["format"] > 1
    assert old_home.read_record() == record
