"""Release archives: their segments, their file modes, and the runtime that is extracted from them."""

import os
import tarfile

import pytest

from provisioner.bundle.archive import extract_runtime, join_segments, read_members, unpack_archive, write_segment
from provisioner.bundle.build import remove_remains
from provisioner.bundle.errors import BundleBuildError


def archive_of(directory, *layers):
    """Each layer maps a path to its mode."""
    segments = []
    for number, files in enumerate(layers):
        tree = directory / f"layer{number}"
        for name, mode in files.items():
            (tree / name).parent.mkdir(parents=True, exist_ok=True, mode=0o700)
            (tree / name).write_text(name)
            (tree / name).chmod(mode)
        segments.append(directory / f"segment{number}")
        write_segment(tree, segments[-1])
    join_segments(segments, directory / "archive")
    return directory / "archive"


def test_all_layers_unpack_readable_by_services_whatever_the_modes_were(tmp_path):
    long_name = "site-packages/" + "a" * 120
    archive = archive_of(tmp_path, {"bin/etcd": 0o700, long_name: 0o600}, {"bin/kubelet": 0o777, "b.py": 0o666})

    unpack_archive(archive, tmp_path / "out")

    modes = {str(path.relative_to(tmp_path / "out")): path.stat().st_mode & 0o777 for path in tmp_path.glob("out/**/*")}
    executable = dict.fromkeys(("bin", "bin/etcd", "bin/kubelet", "site-packages"), 0o755)
    assert modes == {**executable, long_name: 0o644, "b.py": 0o644}
    assert (tmp_path / "out").stat().st_mode & 0o777 == 0o755
    assert (tmp_path / "out/bin/kubelet").read_text() == "bin/kubelet"


def test_archive_does_not_depend_on_file_times(tmp_path):
    archive_of(tmp_path, {"bin/etcd": 0o755})
    os.utime(tmp_path / "layer0/bin/etcd", (1, 1))

    write_segment(tmp_path / "layer0", tmp_path / "again")

    assert (tmp_path / "again").read_bytes() == (tmp_path / "segment0").read_bytes()


def test_damaged_archive_is_reported(tmp_path):
    archive = archive_of(tmp_path, {"bin/etcd": 0o755})
    archive.write_bytes(b"damaged" + archive.read_bytes())

    with pytest.raises(BundleBuildError, match="cannot unpack"):
        unpack_archive(archive, tmp_path / "out")
    with pytest.raises(tarfile.TarError):
        list(read_members(archive))


def test_runtime_is_extracted_alone(tmp_path):
    archive = archive_of(tmp_path, {"release.json": 0o644}, {"runtime/bin/zstd": 0o755}, {"bin/etcd": 0o755})

    assert extract_runtime(archive, tmp_path / "runtime.tar.gz")

    with tarfile.open(tmp_path / "runtime.tar.gz") as tar:
        assert tar.getnames() == ["bin", "bin/zstd"]


def test_older_release_has_no_runtime(tmp_path):
    assert not extract_runtime(archive_of(tmp_path, {"bin/etcd": 0o755}), tmp_path / "runtime.tar.gz")


def test_only_directories_of_killed_builds_are_deleted(tmp_path):
    (tmp_path / "building-x1" / "tree").mkdir(parents=True)
    (tmp_path / "building-x1" / "tree" / "file").write_text("half")
    (tmp_path / "layers").mkdir()

    remove_remains(tmp_path)

    assert [path.name for path in tmp_path.iterdir()] == ["layers"]
