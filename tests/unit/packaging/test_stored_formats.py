"""
State files record their format. A file without one has format 1. A newer file is rejected with the version that can
read it, and is never reported as corrupt.
"""

import json
import pathlib
from collections.abc import Callable
from typing import Any

import pytest

from cluster import stored_formats, version
from cluster.stored_formats import NewerFormatError
from federation.errors import FederateError
from federation.host.home import FederationConfig, Home
from playbooks.library import hanse_files
from provisioner.bundle.files import export_bundle, import_bundle
from provisioner.bundle.model import Bundle
from provisioner.errors import ProvisionError
from provisioner.execution.ledger import Ledger, read_entries
from provisioner.journal import Journal, JournalEntry
from provisioner.operation_record import Joining, read_operation, record_operation
from provisioner.phases import served_certificates
from provisioner.phases.configure_hosts import read_recorded
from provisioner.releases import keep_release, read_release_state
from provisioner.state import ClusterHome, ClusterRecord
from provisioner.state_files import NewerVersionError

NEWER = {"format": 99, "hanse": "7.8.9"}
RECORD = ClusterRecord(provider="local", nodes=2)


@pytest.fixture
def home(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> ClusterHome:
    monkeypatch.setenv("HANSE_HOME", str(tmp_path))
    cluster_home = ClusterHome(tmp_path, "dev")
    cluster_home.write_record(RECORD)
    return cluster_home


def write_all(home: ClusterHome) -> dict[str, Callable[[], Any]]:
    """Write every state file, and return a reader for each by its path relative to $HANSE_HOME."""
    bundle = Bundle("d" * 16)
    keep_release(home, bundle)
    record_operation(home, Joining("provision x", ("a",)))
    served_certificates._write(home.pki / "hosts" / "a", {"kubelet.crt": "PEM"})
    Journal(home.journal).record_creation("bridge", "b0")
    Ledger(home.ledger, "apply").write("begun", what="x")
    Home("fed").write(FederationConfig("fed", "fed.example.com"))
    return {
        "format.json": home.read_record,
        "clusters/dev/cluster.json": home.read_record,
        "clusters/dev/release.json": lambda: read_release_state(home),
        "clusters/dev/changing.json": lambda: read_operation(home, Joining),
        "clusters/dev/pki/hosts/a/shown.json": lambda: served_certificates._read(home.pki / "hosts" / "a"),
        "clusters/dev/journal": lambda: Journal(home.journal).entries(),
        "clusters/dev/ledger": lambda: list(read_entries(home.ledger)),
        "federations/fed/federation.json": lambda: Home("fed").read(),
    }


def test_every_file_records_format_and_writer_version(home: ClusterHome, tmp_path: pathlib.Path) -> None:
    files = set(write_all(home))
    for name in files:
        text = (tmp_path / name).read_text()
        reported = json.loads(text.splitlines()[0] if name.endswith(("journal", "ledger")) else text)
        assert isinstance(reported["format"], int), name
        assert reported["hanse"] == version.VERSION, name
    written = {str(path.relative_to(tmp_path)) for path in tmp_path.rglob("*") if path.is_file()}
    assert written == files


def test_newer_format_error_names_required_version(home: ClusterHome, tmp_path: pathlib.Path) -> None:
    for name, read in write_all(home).items():
        path = tmp_path / name
        before = path.read_text()
        path.write_text(json.dumps(NEWER) + "\n")
        with pytest.raises((NewerVersionError, FederateError)) as rejected:
            read()
        path.write_text(before)
        assert str(rejected.value).startswith("a newer version of Hanse wrote "), name
        assert str(rejected.value).endswith("Use Hanse 7.8.9 or newer."), name
        read()


def test_unknown_field_from_newer_version_is_not_corruption(home: ClusterHome) -> None:
    path = home.path / "cluster.json"
    reported = json.loads(path.read_text()) | {"colour": "blue"}

    path.write_text(json.dumps(reported))
    with pytest.raises(ProvisionError, match="Restore the file"):
        home.read_record()

    path.write_text(json.dumps({**reported, "hanse": "7.8.9"}))
    with pytest.raises(NewerVersionError, match=r"colour.*Use Hanse 7\.8\.9 or newer"):
        home.read_record()


def test_newer_format_error_without_writer_version() -> None:
    with pytest.raises(NewerFormatError, match="Use the version that wrote it, or a newer one"):
        stored_formats.migrate_to_current(stored_formats.CLUSTER, {"format": 99}, "x")


def test_older_format_passes_through_all_later_migrations() -> None:
    third = stored_formats.Format("x", (lambda old: {"two": old["one"]}, lambda old: {"three": old["two"]}))

    assert stored_formats.migrate_to_current(third, {"one": 1}, "x") == {"three": 1}
    assert stored_formats.migrate_to_current(third, {"format": 2, "two": 2}, "x") == {"three": 2}
    assert stored_formats.migrate_to_current(third, stored_formats.with_version_header(third, {"three": 3}), "x") == {
        "three": 3
    }


def test_lines_use_format_of_preceding_header(tmp_path: pathlib.Path) -> None:
    second = stored_formats.Format("x", (lambda old: {"two": old["one"]},))
    path = tmp_path / "lines"
    path.write_text('{"one": 1}\n{"one": ')
    mark = stored_formats.missing_header(second, path)
    path.write_text('{"one": 1}\n{"one": \n' + mark + '{"two": 2}\n')

    assert list(stored_formats.migrate_lines(second, path.read_text(), "x")) == [{"two": 1}, {"two": 2}]
    assert stored_formats.missing_header(second, path) == ""


def test_hosts_named_like_version_keys_are_preserved(home: ClusterHome) -> None:
    """In format 1, host names were the file's top-level keys."""
    (home.path / "laid_down.json").write_text('{"format": ["a", "b"], "hanse": ["c", "d"]}')
    assert read_recorded(home) == {"format": ("a", "b"), "hanse": ("c", "d")}


def test_entry_appended_after_truncated_line_is_not_lost(home: ClusterHome) -> None:
    home.journal.write_text('{"kind": "bridge", "name": "b0", "before": ""}\n{"kind": "nft_t')
    Journal(home.journal).record_creation("machine", "m1")
    assert Journal(home.journal).entries() == [JournalEntry("bridge", "b0"), JournalEntry("machine", "m1")]


def test_host_file_records_use_current_format() -> None:
    assert stored_formats.HOST_FILES.number == hanse_files.FORMAT
    assert json.loads(hanse_files.record_bytes(["/a"], {}))["format"] == hanse_files.FORMAT


def test_an_exported_bundle_of_a_newer_version_is_refused(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("provisioner.bundle.files.with_version_header", lambda format_, told: {**told, **NEWER})
    export_bundle(Bundle("d" * 16), tmp_path / "file")

    with pytest.raises(NewerVersionError, match=r"Use Hanse 7\.8\.9"):
        import_bundle(tmp_path / "file", tmp_path / "cache")
    assert list((tmp_path / "cache" / "imported").iterdir()) == []
