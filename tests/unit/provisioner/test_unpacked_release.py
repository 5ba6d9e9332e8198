"""Local clusters link the files of one unpacked copy of a release."""

from pathlib import Path

from provisioner.bundle.architectures import Architecture
from provisioner.bundle.archive import join_segments, write_segment
from provisioner.bundle.download import file_sha256
from provisioner.bundle.model import Bundle
from provisioner.phases.push_bundle import _link_release


def install(root: Path, digest: str, cluster: str) -> Path:
    """Give the cluster a release with one file, which contains the digest. Return that file."""
    tree, release = root / digest, root / cluster / digest
    tree.mkdir(exist_ok=True)
    (tree / "program").write_text(digest)
    write_segment(tree, root / "segment")
    archive = Bundle(digest, root).archive(Architecture.AMD64)
    join_segments([root / "segment"], archive)
    bundle = Bundle(digest, root, checksums={Architecture.AMD64: file_sha256(archive)})
    _link_release(bundle, Architecture.AMD64, root / "cache", release)
    return release / "program"


def test_clusters_share_a_release_and_keep_it_when_the_cache_gets_another(tmp_path: Path) -> None:
    first, second = install(tmp_path, "old", "first"), install(tmp_path, "old", "second")
    (tmp_path / "cache/unpacked/killed.partial").mkdir()

    third = install(tmp_path, "new", "third")

    assert first.samefile(second)
    assert (first.read_text(), third.read_text()) == ("old", "new")
    assert [path.read_text() for path in tmp_path.glob("cache/unpacked/*/program")] == ["new"]
    assert len(list(tmp_path.glob("cache/unpacked/*"))) == 1
