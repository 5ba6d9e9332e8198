"""The files that removing a cluster deletes from a host, tested in a temporary directory."""

import pathlib

import pytest

from provisioner.operations import clean_host

MASTER = ("control_plane", "etcd", "node")


@pytest.fixture
def host(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> pathlib.Path:
    for name in ("FOLDERS", "SHARED", "SHARED_ON_NODES", "FILES"):
        below = tuple(f"{tmp_path}{path}" for path in getattr(clean_host, name))
        monkeypatch.setattr(clean_host, name, below)
    data = {role: [f"{tmp_path}{path}" for path in paths] for role, paths in clean_host.DATA.items()}
    monkeypatch.setattr(clean_host, "DATA", data)
    monkeypatch.setattr(clean_host, "RECORDS", f"{tmp_path}{clean_host.RECORDS}")
    monkeypatch.setattr(clean_host, "SYSTEM_PATH", f"{tmp_path}/usr/bin")
    (tmp_path / "var/lib/hanse/files").mkdir(parents=True)
    return tmp_path


def write(path: pathlib.Path) -> pathlib.Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("x")
    return path


def test_data_of_the_services_is_removed_and_other_files_are_kept(host: pathlib.Path) -> None:
    installed = [
        write(host / name) for name in ("opt/hanse/releases/a/bin/etcd", "var/lib/etcd/member/wal", "var/log/pods/p/0")
    ]
    other = write(host / "etc/cni/net.d/99-loopback.conf")

    clean_host.remove_files(MASTER)

    assert [path for path in installed if path.exists()] == []
    assert not (host / "opt/hanse").exists()
    assert not (host / "var/lib/etcd").exists()
    assert other.exists()


def test_the_removal_can_be_repeated(host: pathlib.Path) -> None:
    clean_host.remove_files(MASTER)
    clean_host.remove_files(MASTER)

    assert sorted(host.rglob("*")) == [host / "var", host / "var/lib"]


def test_a_link_in_a_data_folder_is_removed_and_not_followed(host: pathlib.Path) -> None:
    elsewhere = write(host / "home/precious")
    (host / "var/lib/kubelet").mkdir(parents=True)
    (host / "var/lib/kubelet/link").symlink_to(elsewhere.parent)

    clean_host.remove_files(MASTER)

    assert elsewhere.exists()


def test_data_of_other_software_is_kept_on_a_host_where_nothing_was_installed(host: pathlib.Path) -> None:
    (host / "var/lib/hanse/files").rmdir()
    data = [write(host / name) for name in ("var/lib/etcd/member/wal", "var/lib/containerd/db", "run/containerd/s")]
    release = write(host / "opt/hanse/releases/a.partial/bin/etcd")

    clean_host.remove_files(MASTER)

    assert [path for path in data if not path.exists()] == []
    assert not release.exists()


@pytest.mark.parametrize(
    ("roles", "kept"),
    [(("etcd", "federation"), "var/lib/containerd/db"), (("node",), "var/lib/etcd/member/wal")],
)
def test_data_of_a_role_that_the_host_lacks_is_kept(host: pathlib.Path, roles: tuple[str, ...], kept: str) -> None:
    data = [write(host / name) for name in ("var/lib/etcd/member/wal", "var/lib/containerd/db")]

    clean_host.remove_files(roles)

    assert [path for path in data if path.exists()] == [host / kept]


@pytest.mark.parametrize(("roles", "ends_containers"), [("etcd,federation", False), ("node", True)])
def test_containers_are_ended_only_on_a_node(host, monkeypatch, roles, ends_containers):
    called = []
    steps = ["kill_containers", "unmount", "remove_network_namespaces"]
    for step in steps:  # they would act on this machine
        monkeypatch.setattr(clean_host, step, lambda step=step: called.append(step))
    monkeypatch.setattr(clean_host, "RELEASE", f"{host}{clean_host.RELEASE}")
    monkeypatch.setattr("sys.argv", ["-", "end", "", roles])
    monkeypatch.setenv("PATH", "")

    clean_host.main()

    assert called == (steps if ends_containers else [])


def test_the_store_is_kept_if_the_host_has_its_own_containerd(host, capsys):
    write(host / "usr/bin/containerd").chmod(0o755)
    store, pods = write(host / "var/lib/containerd/db"), write(host / "var/lib/kubelet/pods/a")

    clean_host.remove_files(MASTER)

    assert (store.exists(), pods.exists()) == (True, False)
    assert f"kept {store.parent}" in capsys.readouterr().out


@pytest.mark.parametrize("folder", ["var/lib/kubelet", "opt/hanse", "var/log/hanse"])
def test_a_directory_that_was_moved_to_another_disk_is_emptied(host, folder):
    moved = write(host / "disk/moved/file")
    (host / folder).parent.mkdir(exist_ok=True)
    (host / folder).symlink_to(moved.parent)

    clean_host.remove_files(MASTER)

    assert list((host / folder).iterdir()) == []
