"""Fencing pauses and kills real processes through each version of cgroups that the machine has, with both drivers."""

import contextlib
import signal
import subprocess
import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.kubelet.resources.cgroups import CgroupTree, remove_tree
from cluster.kubelet.resources.pod_processes import CgroupProcesses
from cluster.kubelet.volumes.btrfs.freezer import frozen
from tests.copies.sites import cgroup_versions, own_cgroup
from tests.waiting import eventually

pytestmark = pytest.mark.needs_root
UID, OTHER = str(uuid.UUID(int=1)), str(uuid.UUID(int=2))
POD_CGROUPS = {
    "cgroupfs": lambda uid: f"kubepods/burstable/pod{uid}",
    "systemd": lambda uid: (
        f"kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod{uid.replace('-', '_')}.slice"
    ),
}


def is_frozen(cgroup: Path) -> bool:
    """Return whether the kernel has stopped all processes, which a written request does not show."""
    if (events := cgroup / "cgroup.events").exists():
        return "frozen 1" in events.read_text()
    return (cgroup / "freezer.state").read_text() == "FROZEN\n"


@contextlib.contextmanager
def process_in(cgroup: Path) -> Iterator[subprocess.Popen]:
    cgroup.mkdir(parents=True)
    with subprocess.Popen(["sleep", "600"]) as process:
        try:
            (cgroup / "cgroup.procs").write_text(str(process.pid))
            yield process
        finally:
            if process.poll() is None:  # with cgroup v1, it must leave a frozen cgroup to end
                top = next(each for each in cgroup.parents if each.name.startswith("hanse-"))
                (top / "cgroup.procs").write_text(str(process.pid))
                process.kill()


@pytest.mark.parametrize("driver", POD_CGROUPS)
@pytest.mark.parametrize("version", cgroup_versions())
def test_a_pod_is_paused_resumed_and_killed_with_its_nested_cgroups(version, driver, tmp_path):
    with own_cgroup(version) as own, contextlib.ExitStack() as stack:
        top = own.freezer.parent
        (tmp_path / "freezer").symlink_to(top)
        tree = CgroupTree(mount=top if version == 2 else tmp_path, driver=driver)
        processes, pod, other = CgroupProcesses(tree), *(top / POD_CGROUPS[driver](uid) for uid in (UID, OTHER))
        stack.callback(remove_tree, pod.parents[1])
        bystander = stack.enter_context(process_in(other / "main"))
        running = [stack.enter_context(process_in(pod / "sandbox"))]
        assert (tree.version, processes.count(UID), processes.count("unknown")) == (version, 1, 0)
        running.append(stack.enter_context(process_in(nested := pod / "main" / "init.scope")))
        assert processes.count(UID) == 2

        processes.freeze(UID)
        eventually(lambda: is_frozen(pod), "the Pod is paused")
        with frozen(tree.freezers([UID])):
            pass
        assert is_frozen(nested), "an instant copy does not thaw it"
        assert not is_frozen(other)
        processes.thaw(UID)
        assert not is_frozen(nested)

        processes.freeze(UID)
        eventually(lambda: is_frozen(pod), "the Pod is paused again")
        processes.kill(UID)
        assert [process.wait() for process in running] == [-signal.SIGKILL] * 2
        assert (processes.count(UID), bystander.poll()) == (0, None)
        assert not is_frozen(pod), "its next container would not start"
