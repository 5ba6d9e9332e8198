"""The operator's files for hosts are read with the inventory, stored, and removed when they are no longer listed."""

import dataclasses
from pathlib import Path

import pytest

from inventory.model import ClusterSpec
from provisioner.actions.describe import ClusterOptions, describe_options
from provisioner.actions.inventory_file import InventoryFile
from provisioner.errors import InventoryError
from provisioner.phases.addon_files import addon_files, pending_prunes
from provisioner.phases.operator_files import (
    keep_operator_files,
    pending_operator_files,
    read_operator_files,
    skipped_addons,
)
from provisioner.state import ClusterHome

MANIFEST = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n"
HOSTS = "hosts: [{name: alpha, address: 192.0.2.11}]\n"


@pytest.fixture
def home(tmp_path: Path) -> ClusterHome:
    return ClusterHome(tmp_path / "home", "prod")


def described(home: ClusterHome, folder: Path, text: str, *addons: str) -> ClusterSpec:
    file = InventoryFile(text, str(folder / "prod.yaml"))
    return describe_options(home, ClusterOptions(inventory=file, addons=addons or None)).spec


def _own(spec: ClusterSpec, home: ClusterHome) -> dict[str, Path]:
    """Return the addon files, excluding built-in ones."""
    return {name: file for name, file in addon_files(spec, home.files).items() if not name.startswith("hanse/")}


def test_addons_follow_the_inventory(home: ClusterHome, tmp_path: Path) -> None:
    (tmp_path / "web").mkdir()
    for name in ("web/a.yaml", "web/.a.yaml", "web/notes.txt", "b.yaml", "c.yaml"):
        (tmp_path / name).write_text(MANIFEST)
    spec = described(home, tmp_path, HOSTS + "addons: [web, b.yaml]\n", str(tmp_path / "c.yaml"))
    files = read_operator_files(spec)
    assert pending_operator_files(files, home.files) == [f"store addons/{name}.yaml" for name in "abc"]
    keep_operator_files(files, home.files)
    assert pending_operator_files(files, home.files) == pending_operator_files(None, home.files) == []
    assert _own(spec, home).keys() == {"a.yaml", "b.yaml", "c.yaml"}
    assert {file.stat().st_mode & 0o777 for file in _own(spec, home).values()} == {0o600}

    fewer = read_operator_files(dataclasses.replace(spec, addons=spec.addons[1:]))
    assert pending_operator_files(fewer, home.files) == ["remove addons/a.yaml"]
    keep_operator_files(fewer, home.files)
    assert _own(spec, home).keys() == {"b.yaml", "c.yaml"}


def test_command_line_addons_are_kept_until_others_are_given(home: ClusterHome, tmp_path: Path) -> None:
    file = InventoryFile(HOSTS, str(tmp_path / "prod.yaml"))
    home.write_record(describe_options(home, ClusterOptions(inventory=file, addons=("/a.yaml",))).record)
    assert describe_options(home, ClusterOptions()).spec.addons == ("/a.yaml",)
    assert describe_options(home, ClusterOptions(addons=())).spec.addons == ()


@pytest.mark.parametrize(
    ("text", "said"), [(None, "No such file"), ("a: [", "line"), ("kind: Pod", "lacks its kind or apiVersion")]
)
def test_invalid_manifest_is_rejected_before_hosts_are_contacted(
    home: ClusterHome, tmp_path: Path, text: str | None, said: str
) -> None:
    if text is not None:
        (tmp_path / "a.yaml").write_text(text)
    with pytest.raises(InventoryError, match=said):
        read_operator_files(described(home, tmp_path, HOSTS + "addons: [a.yaml]\n"))


def test_two_addons_with_the_same_name_are_rejected(home: ClusterHome, tmp_path: Path) -> None:
    for name in ("a.yaml", "x/a.yaml"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(MANIFEST)
    with pytest.raises(InventoryError, match="another addon has that file name"):
        read_operator_files(described(home, tmp_path, HOSTS + "addons: [a.yaml, x]\n"))


def test_addon_listed_twice_is_read_once(home: ClusterHome, tmp_path: Path) -> None:
    (tmp_path / "a.yaml").write_text(MANIFEST)
    spec = described(home, tmp_path, HOSTS + "addons: [a.yaml, .]\n", str(tmp_path / "a.yaml"))
    assert read_operator_files(spec) == {"addons/a.yaml": MANIFEST.encode()}


@pytest.mark.parametrize("name", ["a.txt", "a", ".a.yaml"])
def test_file_name_that_masters_ignore_is_rejected(home: ClusterHome, tmp_path: Path, name: str) -> None:
    (tmp_path / name).write_text(MANIFEST)
    with pytest.raises(InventoryError, match="Rename it"):
        read_operator_files(described(home, tmp_path, HOSTS, str(tmp_path / name)))


def test_subdirectories_are_applied_and_older_clusters_get_a_warning(home: ClusterHome, tmp_path: Path) -> None:
    (tmp_path / "web/db").mkdir(parents=True)
    for name in ("web/a.yaml", "web/db/a.yaml"):
        (tmp_path / name).write_text(MANIFEST)
    spec = described(home, tmp_path, HOSTS + "addons: [web]\n")
    assert read_operator_files(spec).keys() == {"addons/a.yaml", "addons/db/a.yaml"}
    assert skipped_addons(spec) == []

    older = dataclasses.replace(spec, addon_subdirectories=False)
    assert read_operator_files(older).keys() == {"addons/a.yaml"}
    assert skipped_addons(older) == [
        f"the manifests in {tmp_path}/web/db are not applied; add that directory to the addons"
    ]

    (tmp_path / "web/db").rename(tmp_path / "web/hanse")
    with pytest.raises(InventoryError, match="reserved"):
        read_operator_files(spec)


def test_plan_names_the_objects_that_are_deleted_or_kept(home: ClusterHome, tmp_path: Path) -> None:
    def objects(*entries: tuple[str, str]) -> bytes:
        return "".join(
            f"---\n{{apiVersion: v1, kind: {kind}, metadata: {{{meta}}}}}\n" for kind, meta in entries
        ).encode()

    moved = ("ConfigMap", "name: moved")
    stored = objects(
        moved,
        ("ConfigMap", "name: removed"),
        ("ConfigMap", "name: unmanaged, labels: {addonmanager.kubernetes.io/mode: EnsureExists}"),
        ("Namespace", "name: data"),
        ("Namespace", "name: scratch, annotations: {hanse.io/prune: 'true'}"),
    )
    spec = described(home, tmp_path, HOSTS)
    keep_operator_files({"addons/a.yaml": stored, "addons/empty.yaml": b""}, home.files)

    assert pending_prunes(spec, spec, home.files, None) == []
    assert [
        line.partition(",")[0] for line in pending_prunes(spec, spec, home.files, {"addons/b.yaml": objects(moved)})
    ] == [
        "delete ConfigMap default/removed",
        "keep Namespace data",
        "delete Namespace scratch",
    ]
