"""The recorded release of a cluster, and its archives."""

import json
import pathlib
import shutil

import pytest

from provisioner.bundle.architectures import Architecture
from provisioner.bundle.builds import DEBIAN
from provisioner.bundle.files import forget_imported
from provisioner.bundle.model import Bundle
from provisioner.bundle.versions import ReleaseVersions
from provisioner.errors import InventoryError, ProvisionError
from provisioner.releases import (
    begin_upgrade,
    bundle_of,
    earlier_release,
    end_upgrade,
    find_bundle,
    keep_release,
    recorded_bundle,
    with_architectures,
)
from provisioner.state import ClusterHome

AMD64, ARM64 = Architecture.AMD64, Architecture.ARM64


def home_in(folder: pathlib.Path) -> ClusterHome:
    home = ClusterHome(folder / "home", "dev")
    home.make()
    return home


def release(folder: pathlib.Path, digest: str) -> Bundle:
    archive = folder / f"{digest}.tar.zst"
    archive.write_bytes(digest.encode())
    return Bundle(digest, folder, {AMD64: "sum"}, ReleaseVersions("1.36.2"))


def test_cluster_stays_on_its_release_when_another_one_is_installed(tmp_path: pathlib.Path) -> None:
    home = home_in(tmp_path)
    first = release(tmp_path, "first")
    keep_release(home, first)
    first.archive(AMD64).unlink()
    messages: list[str] = []

    bundle = bundle_of(home, messages.append)

    assert (bundle.digest, bundle.archive(AMD64).read_bytes()) == ("first", b"first")
    assert "stays on its release first" in messages[0]
    assert "provision upgrade dev" in messages[0]


def test_unfinished_upgrade_blocks_other_changes(tmp_path: pathlib.Path) -> None:
    home = home_in(tmp_path)
    keep_release(home, release(tmp_path, "first"))
    begin_upgrade(home, release(tmp_path, "second"))

    with pytest.raises(ProvisionError, match="partly upgraded") as raised:
        bundle_of(home, print)

    assert "the upgrade to second did not finish" in raised.value.why
    assert "`provision upgrade dev` to resume, or with --back to roll back to first" in raised.value.next_step
    assert earlier_release(home) == "first"
    end_upgrade(home)
    assert (recorded_bundle(home) or release(tmp_path, "none")).digest == "first"


def test_current_and_previous_archive_are_kept(tmp_path: pathlib.Path) -> None:
    home = home_in(tmp_path)
    with pytest.raises(InventoryError, match="no earlier release"):
        earlier_release(home)
    for digest in ("first", "second", "third", "third"):
        keep_release(home, release(tmp_path, digest))

    assert earlier_release(home) == "second"
    assert sorted(path.name for path in (home.path / "bundle").iterdir()) == ["second.tar.zst", "third.tar.zst"]
    assert find_bundle(home, "second", {}).archive(AMD64).read_bytes() == b"second"


def test_a_release_that_all_hosts_have_needs_no_archive(tmp_path: pathlib.Path) -> None:
    home = home_in(tmp_path)
    keep_release(home, release(tmp_path, "first"))
    shutil.rmtree(home.path / "bundle")

    assert find_bundle(home, "first", {"first": ReleaseVersions("1.36.2")}).versions.kubernetes == "1.36.2"
    assert find_bundle(home, "older", {"older": ReleaseVersions("1.35.0")}).versions.kubernetes == "1.35.0"
    with pytest.raises(InventoryError, match="there is no release first"):
        find_bundle(home, "first", {})


def test_unreadable_release_record_is_reported(tmp_path: pathlib.Path) -> None:
    home = home_in(tmp_path)
    for content in ("", "[]", json.dumps({"current": {"digest": "x"}})):
        (home.path / "release.json").write_text(content)
        with pytest.raises(ProvisionError, match="cannot read"):
            recorded_bundle(home)


def test_an_imported_release_can_be_deleted(tmp_path: pathlib.Path) -> None:
    folder = tmp_path / "imported"
    folder.mkdir()
    for name in ("first.json", "first.tar.zst", "second.json", "second.tar.zst"):
        (folder / name).touch()

    forget_imported(tmp_path, "first")

    assert sorted(path.name for path in folder.iterdir()) == ["second.json", "second.tar.zst"]
    with pytest.raises(InventoryError, match=r"release first was not imported: .*: second"):
        forget_imported(tmp_path, "first")


def test_release_record_of_format_1_opens_with_its_amd64_archive(tmp_path):
    home = home_in(tmp_path)
    keep_release(home, release(tmp_path, "first"))
    stored = {"digest": "first", "kubernetes": "1.36.2", "sha256": "abc", "etcd": "3.5.16"}
    (home.path / "release.json").write_text(json.dumps({"format": 1, "current": stored, "earlier": None}))

    bundle = recorded_bundle(home)

    assert (bundle.checksums, bundle.architectures) == ({AMD64: "abc"}, [AMD64])
    assert bundle.versions == ReleaseVersions("1.36.2", "3.5.16")


def test_imported_archive_of_another_architecture_is_added_to_the_clusters_release(tmp_path):
    home = home_in(tmp_path)
    keep_release(home, release(tmp_path, "first"))
    with pytest.raises(ProvisionError, match="release first is not available for arm64"):
        with_architectures(home, recorded_bundle(home), [ARM64], DEBIAN, print)
    imported = Bundle("first", home.cache / "imported", {ARM64: "other sum"})
    imported.directory.mkdir(parents=True)
    imported.archive(ARM64).write_bytes(b"arm64")
    (imported.directory / "first.json").write_text(json.dumps({"format": 2, **imported.to_record()}))

    bundle = with_architectures(home, recorded_bundle(home), [ARM64], DEBIAN, print)

    assert bundle.checksums == {AMD64: "sum", ARM64: "other sum"}
    assert [bundle.archive(architecture).read_bytes() for architecture in bundle.architectures] == [b"first", b"arm64"]
    assert recorded_bundle(home) == bundle
