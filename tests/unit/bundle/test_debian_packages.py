"""Locked Debian packages are downloaded and verified, and a dropped file is replaced from the signed index."""

import itertools
import lzma

import pytest

from provisioner.bundle import contents
from provisioner.bundle.architectures import Architecture
from provisioner.bundle.debian.deb_file import unpack_deb
from provisioner.bundle.debian.fetch import deb_path, fetch_locked
from provisioner.bundle.debian.index import SIGNING_KEYS, PackageIndex
from provisioner.bundle.debian.lock import LOCK_FILE, format_lock, read_lock, read_timestamp, resolve
from provisioner.bundle.debian.mirrors import PUBLIC_MIRROR, Mirror, find_mirror, find_snapshot
from provisioner.bundle.debian.versions import compare_versions, is_same_minor, upstream_version
from provisioner.bundle.download import read_url
from provisioner.bundle.errors import BundleBuildError, DownloadError
from provisioner.bundle.versions import minor_of, versions_in
from tests.debian_mirror import SignedMirror, deb_file


@pytest.fixture
def mirror(tmp_path):
    return SignedMirror(tmp_path)


@pytest.fixture
def fetch(mirror, tmp_path):
    def fetch(*locked, keys=mirror.keys):
        messages = []
        index = PackageIndex(mirror.mirror, Architecture.AMD64, messages.append, keys)
        by_name = {package.name: package for package in locked}
        snapshot = find_snapshot(read_timestamp(), "", {"HANSE_DEBIAN_SNAPSHOTS": (tmp_path / "archive").as_uri()})
        used = fetch_locked(by_name, mirror.mirror, snapshot, index, tmp_path / "downloads", messages.append)
        assert all(deb_path(tmp_path / "downloads", package).exists() for package in used.values())
        return {name: package.version for name, package in used.items()}, messages

    return fetch


@pytest.fixture
def dropped(mirror):
    """A locked package that the mirror has replaced by a newer version."""
    locked = mirror.add("runc", "1.3.6-1")
    mirror.file(locked).unlink()
    mirror.publish(mirror.add("runc", "1.3.7-1"))
    return locked


def test_locked_version_is_used_although_a_newer_one_exists(mirror, fetch):
    locked = mirror.add("runc", "1.3.6-1")
    mirror.publish(mirror.add("runc", "1.3.7-1"))

    assert fetch(locked) == ({"runc": "1.3.6-1"}, [])


def test_downloaded_file_is_reused_when_the_mirror_drops_it(mirror, fetch):
    locked = mirror.add("runc", "1.3.6-1")
    fetch(locked)
    mirror.file(locked).unlink()

    assert fetch(locked) == ({"runc": "1.3.6-1"}, [])


def test_dropped_file_is_replaced_by_the_newer_version_and_reported(mirror, fetch, dropped):
    versions, messages = fetch(dropped, mirror.add("etcd", "3.5.30-2"))

    assert versions == {"runc": "1.3.7-1", "etcd": "3.5.30-2"}
    assert "runc 1.3.6-1 is no longer on the mirror; using 1.3.7-1 instead" in messages


def test_replacement_brings_the_newer_libraries_that_it_needs(mirror, fetch):
    locked = [mirror.add("runc", "1.3", suite="forky"), mirror.add("libc6", "2.41"), mirror.add("libseccomp2", "2.6")]
    mirror.file(locked[0]).unlink()
    depends = "adduser, libc6 (>= 2.41-2), libseccomp2 (>= 2.5), libpathrs0 | other"
    newer = [("libc6", "2.41-3"), ("libseccomp2", "2.7"), ("libpathrs0", "0.2")]
    others = [mirror.add(name, version, suite="forky") for name, version in newer]
    mirror.publish(mirror.add("runc", "1.3.1", suite="forky", depends=depends), *others, suite="forky")

    versions, messages = fetch(*locked)

    assert versions == {"runc": "1.3.1", "libc6": "2.41-3", "libseccomp2": "2.6", "libpathrs0": "0.2"}
    assert "Using libc6 2.41-3, which a newer package depends on" in messages


@pytest.mark.parametrize(("suite", "archive"), [("trixie", "debian"), ("trixie-security", "debian-security")])
@pytest.mark.parametrize(
    ("name", "version", "depends", "reason"),
    [
        ("etcd", "3.7.0-1", "", "needs etcd 3.7.0-1, which is another minor version"),
        ("etcd", "3.5.31-1", "libc6 (>= 2.42)", "needs libc6 2.43, which is another minor version"),
        ("etcd-renamed", "3.5.31-1", "", "package etcd was not found"),
    ],
)
def test_without_an_update_of_the_same_minor_version_only_the_archived_file_is_used(
    mirror, fetch, tmp_path, suite, archive, name, version, depends, reason
):
    etcd, libc = mirror.add("etcd", "3.5.30-2", suite=suite), mirror.add("libc6", "2.41")
    content = mirror.file(etcd).read_bytes()
    mirror.file(etcd).unlink()
    mirror.publish(mirror.add(name, version, depends=depends), mirror.add("libc6", "2.43"))
    archived = tmp_path / "archive" / archive / read_timestamp() / etcd.path
    archived.parent.mkdir(parents=True)

    with pytest.raises(DownloadError, match=f"{reason}.*HANSE_DEBIAN_SNAPSHOTS"):
        fetch(etcd, libc)
    archived.write_bytes(b"another file")
    with pytest.raises(DownloadError, match="checksum mismatch"):
        fetch(etcd, libc)
    archived.write_bytes(content)
    assert fetch(etcd, libc)[0] == {"etcd": "3.5.30-2", "libc6": "2.41"}


def test_minor_versions_ignore_dates_and_the_additions_of_debian():
    assert is_same_minor("2.1.9+ds1-5", "1:2.1.10-1")
    assert is_same_minor("20250419+deb13u1", "20260601~deb13u1")
    assert not is_same_minor("2.1.9-1", "2.10.0-1")


def test_security_update_is_found_after_it_moved_to_the_main_archive(mirror, fetch):
    locked = mirror.add("zstd", "1.5.7-1+deb13u1", suite="trixie-security")
    mirror.publish(mirror.add("zstd", "1.5.7-1+deb13u1"))

    assert fetch(locked)[0] == {"zstd": "1.5.7-1+deb13u1"}


def test_package_of_experimental_is_updated_there_and_found_after_it_moved_to_testing(mirror, fetch):
    locked = mirror.add("runc", "1.4.3-1", suite="experimental")
    mirror.file(locked).unlink()
    mirror.publish(mirror.add("runc", "1.4.4-1"), suite="experimental", codename="rc-buggy")
    mirror.publish(mirror.add("runc", "1.3.6-1"), suite="forky")
    assert fetch(locked)[0] == {"runc": "1.4.4-1"}

    mirror.publish(suite="experimental", codename="rc-buggy")
    mirror.publish(mirror.add("runc", "1.4.4-2"), suite="forky")
    assert fetch(locked)[0] == {"runc": "1.4.4-2"}


def test_mirror_without_experimental_leads_to_the_snapshot_archive(mirror, fetch, tmp_path):
    locked = mirror.add("runc", "1.4.3-1", suite="experimental")
    archived = tmp_path / "archive/debian" / read_timestamp() / locked.path
    archived.parent.mkdir(parents=True)
    mirror.file(locked).rename(archived)
    mirror.publish(mirror.add("runc", "1.3.6-1"), suite="forky")

    versions, messages = fetch(locked)

    assert versions == {"runc": "1.4.3-1"}
    assert messages[0].endswith("has no experimental")


def test_older_version_is_never_used(mirror, fetch, dropped):
    mirror.publish(mirror.add("runc", "1.1.5-1"))

    with pytest.raises(DownloadError, match=r"1\.1\.5-1 is older"):
        fetch(dropped)


def test_file_with_wrong_checksum_is_rejected_and_not_kept(mirror, fetch, tmp_path):
    locked = mirror.add("runc", "1.3.6-1")
    mirror.file(locked).write_bytes(deb_file(("./usr/bin/runc", b"changed")))

    with pytest.raises(DownloadError, match="checksum mismatch"):
        fetch(locked)
    assert list((tmp_path / "downloads").iterdir()) == []


def test_index_signed_by_another_key_is_rejected(fetch, dropped):
    with pytest.raises(DownloadError, match="no valid signature from Debian"):
        fetch(dropped, keys=SIGNING_KEYS)


@pytest.mark.parametrize(
    "change",
    [
        lambda signed: signed.replace(b"Codename:", b"Label: x\nCodename:"),
        lambda signed: signed[signed.index(b"Codename") : signed.index(b"-----BEGIN PGP SIGNATURE")],
        lambda signed: b"",
    ],
    ids=["changed", "unsigned", "empty"],
)
def test_index_with_bad_signature_is_rejected(mirror, fetch, dropped, change):
    path = mirror.directory / "dists/trixie/InRelease"
    path.write_bytes(change(path.read_bytes()))

    with pytest.raises(DownloadError, match="no valid signature from Debian"):
        fetch(dropped)


def test_package_list_that_the_signature_does_not_cover_is_rejected(mirror, fetch, dropped):
    (mirror.directory / "dists/trixie/main/binary-amd64/Packages.xz").write_bytes(lzma.compress(b"Package: runc\n"))

    with pytest.raises(DownloadError, match=r"checksum mismatch for .*Packages\.xz"):
        fetch(dropped)


def test_signed_index_of_another_suite_is_rejected(mirror, fetch, dropped):
    mirror.publish(mirror.add("runc", "1.3.7-1"), codename="sid")

    with pytest.raises(DownloadError, match="is not the index of trixie"):
        fetch(dropped)


def test_expired_index_is_reported(mirror, fetch, dropped):
    mirror.publish(mirror.add("runc", "1.3.7-1"), fields="Valid-Until: Fri, 06 Nov 2020 08:08:01 UTC\n")

    assert any("index of trixie expired" in message for message in fetch(dropped)[1])


def test_lock_takes_libraries_from_the_stable_release_where_they_are_new_enough(mirror):
    mirror.publish(mirror.add("zstd", "1", depends="libc6 (>= 2.34)"), mirror.add("libc6", "2.41"))
    testing = [mirror.add("runc", "2", suite="forky", depends="libc6 (>= 2.38)"), mirror.add("libc6", "2.43")]
    mirror.publish(*testing, suite="forky")
    index = PackageIndex(mirror.mirror, Architecture.AMD64, lambda _: None, mirror.keys)

    resolved = resolve({"trixie": ["zstd"], "forky": ["runc"]}, index.newest)

    assert {name: package.version for name, package in resolved.items()} == {"libc6": "2.41", "runc": "2", "zstd": "1"}


@pytest.mark.parametrize("architecture", Architecture)
def test_lock_file_has_every_package_in_a_supported_version(architecture):
    lock = read_lock()
    versions = versions_in({}, {name: package.version for name, package in lock[architecture].items()})

    assert format_lock(lock, read_timestamp()) == LOCK_FILE.read_text()
    for release, names in contents.PACKAGES.items():
        assert {lock[architecture][name].release for name in names} == {release}
    assert minor_of(versions.containerd) >= (2, 0)
    assert minor_of(versions.runc) >= (1, 4)


def test_versions_are_ordered_as_dpkg_orders_them():
    ascending = ["1.0~~", "1.0~~a", "1.0~", "1.0", "1.0-1~deb13u1", "1.0-1", "1.0-1+b2", "1.0-1+b10", "1.0a", "1.0+ds"]
    ascending += ["1.0.1", "1.9", "1.10", "1:0.1"]

    for older, newer in itertools.combinations(ascending, 2):
        assert (compare_versions(older, newer), compare_versions(newer, older)) == (-1, 1), (older, newer)
    assert compare_versions("0:1.01-0", "1.1") == 0
    assert [upstream_version(version) for version in ("1:2.1.9+ds1-5", "1.6.20~ds1-1+b1", "")] == [
        "2.1.9",
        "1.6.20",
        "",
    ]


def test_absolute_links_of_a_package_point_into_the_target(tmp_path):
    (tmp_path / "a.deb").write_bytes(deb_file(("./usr/lib/a.so.1.0", b"library"), ("./lib/a.so", "/usr/lib/a.so.1.0")))

    unpack_deb(tmp_path / "a.deb", tmp_path / "root")

    assert (tmp_path / "root/lib/a.so").read_bytes() == b"library"


@pytest.mark.parametrize("members", [[("../escaped", b"x")], [("./up", ".."), ("./up/escaped", b"x")]])
def test_package_cannot_write_outside_the_target(tmp_path, members):
    (tmp_path / "a.deb").write_bytes(deb_file(*members))

    with pytest.raises(BundleBuildError, match="outside the target directory"):
        unpack_deb(tmp_path / "a.deb", tmp_path / "root")
    assert not (tmp_path / "escaped").exists()


PUBLIC = Mirror(PUBLIC_MIRROR, f"{PUBLIC_MIRROR}-security")
DEBIAN = {"etc/os-release": "ID=debian\n"}
CLOUD_SOURCES = """Types: deb deb-src
URIs: mirror+file:///etc/apt/mirrors/debian.list
Suites: trixie trixie-updates
Components: main
Signed-By: /usr/share/keyrings/debian-archive-keyring.gpg
"""


@pytest.mark.parametrize(
    ("files", "environment", "expected"),
    [
        ({}, {}, PUBLIC),
        (
            {"etc/os-release": "ID=ubuntu\nID_LIKE=debian\n", "etc/apt/sources.list": "deb http://u noble main"},
            {},
            PUBLIC,
        ),
        (DEBIAN | {"etc/apt/sources.list.d/a.list": "deb [signed-by=/k/other.gpg] http://a bookworm main"}, {}, PUBLIC),
        (
            DEBIAN
            | {
                "etc/apt/sources.list": "deb cdrom:[x]/ bookworm main\n# deb http://off bookworm main\n"
                "deb [arch=amd64] http://m/debian/ bookworm main contrib\ndeb http://s bookworm-security main\n",
                "etc/apt/apt.conf.d/01proxy": 'Acquire::http::Proxy "http://p:3142";\n',
            },
            {},
            Mirror("http://m/debian", "http://s", "http://p:3142"),
        ),
        (
            DEBIAN
            | {"etc/apt/sources.list.d/debian.sources": CLOUD_SOURCES, "etc/apt/mirrors/debian.list": "https://c/d\n"},
            {},
            Mirror("https://c/d", "https://c/d-security"),
        ),
        (
            DEBIAN | {"etc/apt/sources.list": "deb http://m bookworm main"},
            {"HANSE_DEBIAN_MIRROR": "http://own/debian/"},
            Mirror("http://own/debian", "http://own/debian-security"),
        ),
        ({}, {"HANSE_DEBIAN_SECURITY_MIRROR": "http://s"}, Mirror(PUBLIC_MIRROR, "http://s")),
    ],
    ids=["macOS", "Ubuntu", "third party", "sources.list", "cloud image", "variable", "security variable"],
)
def test_choice_of_mirror(tmp_path, files, environment, expected):
    for name, content in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(content)

    assert find_mirror(environment, tmp_path) == expected


def test_a_mirror_with_an_invalid_host_is_reported_without_its_password():
    with pytest.raises(DownloadError, match=r"cannot download http://\[mirror/debian") as raised:
        read_url("http://user:sesame@[mirror/debian")
    assert "sesame" not in str(raised.value)
