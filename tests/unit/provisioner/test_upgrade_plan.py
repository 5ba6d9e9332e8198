"""The order in which hosts are upgraded, the version skew rules, and bundle files."""

import dataclasses
import hashlib
import itertools
import json
import pathlib
import tarfile

import pytest

from inventory.sources.nspawn import local_cluster
from provisioner.actions.upgrade.plan import batches, check_skew
from provisioner.actions.upgrade.steps import is_upgraded
from provisioner.bundle.architectures import Architecture
from provisioner.bundle.archive import join_segments, write_segment
from provisioner.bundle.files import export_bundle, import_bundle, imported
from provisioner.bundle.model import Bundle
from provisioner.errors import InventoryError
from provisioner.facts.host_facts import HostFacts, UnitFacts, units_of
from tests.unit.provisioner.planning import plan_upgrade

AMD64 = Architecture.AMD64


@pytest.mark.parametrize("percent", [1, 10, 20, 25, 50, 99, 100])
@pytest.mark.parametrize("machines", [1, 2, 3, 5, 8, 15, 100])
def test_masters_are_upgraded_one_by_one_then_one_worker_then_batches(machines: int, percent: int) -> None:
    spec = local_cluster("dev", machines, "10.89.0.0/24", "/key")
    planned = batches(spec, percent)
    assert sorted(host.name for batch in planned for host in batch) == sorted(host.name for host in spec.hosts)
    workers = [batch for batch in planned if not any(role != "node" for host in batch for role in host.roles)]
    assert all(len(batch) == 1 for batch in planned if batch not in workers)
    assert planned[len(planned) - len(workers) :] == workers
    if workers:
        assert len(workers[0]) == 1
        count = sum(len(batch) for batch in workers)
        assert all(1 <= len(batch) <= max(1, -(-count * percent // 100)) for batch in workers)


def test_restart_waits_for_all_transfers_and_the_previous_health_check() -> None:
    spec = local_cluster("dev", 5, "10.89.0.0/24", "/key")
    plan = plan_upgrade(spec, "old", "new")
    by_id = {action.id: action for action in plan}
    assert set(by_id["dev-1/upgrade"].after) == {f"dev-{n}/release" for n in range(1, 6)}
    for earlier, later in itertools.pairwise(["dev-1", "dev-2", "dev-3", "dev-4", "dev-5"]):
        assert by_id[f"{later}/upgrade"].after == (f"{earlier}/gate",)
    assert str(by_id["dev-1/upgrade"].changes[0]) == "release: old -> new"


@pytest.mark.parametrize(("have", "wanted"), [("1.36", "1.36"), ("1.36", "1.37")])
def test_one_minor_forward_is_allowed(have: str, wanted: str) -> None:
    check_skew(have, wanted, "")


@pytest.mark.parametrize(("have", "wanted", "said"), [("1.36", "1.35", "downgraded"), ("1.36", "1.38", "one step")])
def test_downgrade_and_skipped_minor_version_are_rejected(have: str, wanted: str, said: str) -> None:
    with pytest.raises(InventoryError, match=said):
        check_skew(have, wanted, "")


def test_host_with_old_units_is_not_considered_upgraded() -> None:
    """The run was killed right after it had switched the symlink."""
    host = local_cluster("dev", 1, "10.89.0.0/24", "/key").hosts[0]
    units = {unit: UnitFacts(active=True) for unit in units_of(host)}
    facts = HostFacts(release="new", units=units)

    assert is_upgraded(host, facts, "new", complete=True)
    assert not is_upgraded(host, facts, "new", complete=False)
    assert not is_upgraded(host, facts, "newer", complete=True)


def a_bundle(folder: pathlib.Path, digest: str = "0123456789abcdef", kubernetes: str = "1.37.1") -> Bundle:
    archive = folder / f"{digest}.tar.zst"
    (folder / "tree").mkdir()
    (folder / "tree/release.json").write_text(json.dumps({"kubernetes": kubernetes}))
    write_segment(folder / "tree", folder / "segment")
    join_segments([folder / "segment"], archive)
    return Bundle(digest, folder, {AMD64: hashlib.sha256(archive.read_bytes()).hexdigest()})


def test_exported_bundle_can_be_imported(tmp_path: pathlib.Path) -> None:
    bundle = a_bundle(tmp_path)
    export_bundle(bundle, tmp_path / "file")

    release = import_bundle(tmp_path / "file", tmp_path / "cache")

    assert (release.digest, release.archive(AMD64).read_bytes()) == (bundle.digest, bundle.archive(AMD64).read_bytes())
    assert release.versions.kubernetes == "1.37.1"
    assert imported(tmp_path / "cache", bundle.digest) == release
    assert imported(tmp_path / "cache", "other") is None


def test_damaged_bundle_is_rejected(tmp_path: pathlib.Path) -> None:
    export_bundle(dataclasses.replace(a_bundle(tmp_path), checksums={AMD64: "0" * 64}), tmp_path / "file")
    with pytest.raises(InventoryError, match="its sha256 is"):
        import_bundle(tmp_path / "file", tmp_path / "cache")
    assert [path for path in (tmp_path / "cache" / "imported").iterdir() if path.is_file()] == []


@pytest.mark.parametrize(
    "note",
    [
        {},
        {"digest": "../../etc/passwd", "sha256": "x"},
        {"digest": 5, "sha256": "x"},
        [],
        {"digest": "a/b", "sha256": ""},
    ],
)
def test_invalid_bundle_file_is_rejected(tmp_path: pathlib.Path, note: object) -> None:
    (tmp_path / "bundle.json").write_text(json.dumps(note))
    (tmp_path / "release.tar.zst").write_text("x")
    with tarfile.open(tmp_path / "file", "w") as tar:
        tar.add(tmp_path / "bundle.json", "bundle.json")
        tar.add(tmp_path / "release.tar.zst", "release.tar.zst")
    with pytest.raises(InventoryError, match="is not a bundle"):
        import_bundle(tmp_path / "file", tmp_path / "cache")
    (tmp_path / "text").write_text("hello")
    with pytest.raises(InventoryError, match="is not a bundle"):
        import_bundle(tmp_path / "text", tmp_path / "cache")
