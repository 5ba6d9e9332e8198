"""The scripts that run on hosts, beside mounts and processes whose names a container has chosen."""

import os
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

pytestmark = [pytest.mark.needs_root, pytest.mark.skipif(os.geteuid() != 0, reason="mounts need root")]

NAMES = [b"a b", b"a\nb", b"a\rb", b"a\x0bb", b"a\xffb", b"a\\040b"]
UNSHARE = ("unshare", "--mount", "--propagation=slave")  # private copies would keep the mounts of other tests busy
PROLOGUE = """
import os, runpy, sys
from pathlib import Path
from cluster.kubelet.volumes.mounts import bind, mounts_below
from provisioner.operations import clean_host
root = Path(sys.argv[1])
for constant in ("FOLDERS", "SHARED", "SHARED_ON_NODES", "FILES", "MOUNTED"):
    setattr(clean_host, constant, tuple(f"{root}{path}" for path in getattr(clean_host, constant)))
clean_host.DATA = {role: [f"{root}{path}" for path in paths] for role, paths in clean_host.DATA.items()}
clean_host.RECORDS = f"{root}{clean_host.RECORDS}"
clean_host.SYSTEM_PATH = f"{root}/usr/bin"
os.makedirs(clean_host.RECORDS)
points = [root / sys.argv[2] / volume.name for volume in (root / "volumes").iterdir()]
for point in points:
    point.mkdir(parents=True)
    bind(root / "volumes" / point.name, point)
"""


def run_beside_mounts(root: Path, script: str, parent: str = "var/lib/kubelet/pods") -> str:
    """Run a script in its own mount namespace, with a volume for each name. Check that their files survive."""
    files = [root / "volumes" / os.fsdecode(name) / "table" for name in NAMES]
    for file in files:
        file.parent.mkdir(parents=True)
        file.touch()
    argv = [*UNSHARE, sys.executable, "-c", PROLOGUE + textwrap.dedent(script), root, parent]
    result = subprocess.run(argv, capture_output=True, text=True, check=False, cwd=Path(__file__).parents[2])
    assert [file for file in files if not file.exists()] == []
    return (result.stdout + result.stderr).strip()


def test_cleaning_unmounts_every_volume(tmp_path: Path) -> None:
    script = "clean_host.unmount(); clean_host.remove_files(['node']); print(mounts_below(root))"
    assert run_beside_mounts(tmp_path, script) == "[]"
    assert not (tmp_path / "var/lib/kubelet").exists()


@pytest.mark.parametrize("parent", ["var/lib/kubelet/pods", "var/lib/hanse/backups"])
def test_cleaning_does_not_delete_through_a_mount(tmp_path: Path, parent: str) -> None:
    assert "is still mounted" in run_beside_mounts(tmp_path, "clean_host.remove_files(['node'])", parent)


def test_cleaning_unmounts_volumes_below_a_linked_directory(tmp_path: Path) -> None:
    (tmp_path / "var/lib").mkdir(parents=True)
    (tmp_path / "var/lib/kubelet").symlink_to(tmp_path / "disk")
    script = "clean_host.unmount(); clean_host.remove_files(['node']); print(mounts_below(root))"
    assert run_beside_mounts(tmp_path, script, "disk/pods") == "[]"


def test_cleaning_empties_a_directory_that_is_a_disk_of_its_own(tmp_path: Path) -> None:
    script = """
    state = root / "var/lib/hanse"
    bind(state, state)
    clean_host.unmount()
    clean_host.remove_files(["node"])
    print(os.listdir(state))
    """
    assert run_beside_mounts(tmp_path, script) == "[]"


def test_the_kubelet_finds_the_mounts_below_a_linked_directory(tmp_path: Path) -> None:
    (tmp_path / "kubelet").symlink_to(tmp_path / "disk")
    script = """
    pods = root / "kubelet/pods"
    print(sorted(mounts_below(pods)) == sorted(str(pods / point.name) for point in points))
    """
    assert run_beside_mounts(tmp_path, script, "disk/pods") == "True"


def test_data_directories_are_checked(tmp_path: Path) -> None:
    script = """
        pending_mounts = runpy.run_path("playbooks/library/hanse_files.py")["pending_mounts"]
        print(len(pending_mounts({f"{root}/target": f"{root}/source"})))
    """
    assert run_beside_mounts(tmp_path, script) == "1"


def test_preflight_finds_every_mount(tmp_path: Path) -> None:
    script = "from provisioner.preflight.examine_host import mounts; print(set(map(str, points)) - set(mounts()))"
    assert run_beside_mounts(tmp_path, script) == "set()"


def test_the_csi_driver_of_the_tests_ignores_other_mounts(tmp_path: Path) -> None:
    script = "from tests.csi_driver import DirectoryDriver; print(DirectoryDriver(root)._mounts_of('files'))"
    assert run_beside_mounts(tmp_path, script) == "set()"


def test_process_whose_name_is_cut_inside_a_character() -> None:
    script = """
        import socket
        from pathlib import Path
        from provisioner.facts.collect_facts import listening
        from provisioner.machines.nspawn_process import inits
        from provisioner.transports.host_agent import identity
        Path("/proc/self/comm").write_bytes(b"server-\\xc3")  # the kernel keeps 15 bytes of a name
        server = socket.create_server(("127.0.0.1", 0))
        print(ascii(listening()[server.getsockname()[1]][0]), identity(1).isdigit(), inits(Path("/")))
    """
    argv = [*UNSHARE, "--pid", "--fork", "--mount-proc", sys.executable, "-c", textwrap.dedent(script)]
    assert subprocess.check_output(argv, text=True) == "'server-\\ufffd' True []\n"
