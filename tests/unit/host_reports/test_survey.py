"""A host's report, from real files, locks and mounts."""

import datetime as dt
import fcntl
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from cluster.clock import utc_now
from cluster.host_reports.records import DiskState, HostReport, UnitFault, UnitState
from cluster.host_reports.survey import fault_of, survey
from inventory.model import ClusterSpec, HostSpec, Role
from provisioner.phases.issue_certificates import issue_certificates


@pytest.mark.parametrize(
    ("unit", "properties", "fault"),
    [
        ("kube-proxy.service", {}, None),
        ("ingress-haproxy.service", {"ActiveState": "reloading"}, None),
        ("kube-proxy.service", {"NRestarts": "3"}, None),
        ("kube-proxy.service", {"ActiveEnterTimestampMonotonic": "999000000"}, None),
        ("etcd.service", {"NRestarts": "3", "ActiveEnterTimestampMonotonic": "999000000"}, UnitState.RESTARTING),
        ("etcd.service", {"ActiveState": "activating"}, UnitState.RESTARTING),
        ("etcd.service", {"ActiveState": "failed"}, UnitState.STOPPED),
        ("etcd-snapshot.timer", {"ActiveState": "inactive"}, UnitState.STOPPED),
        ("etcd-snapshot.service", {"ActiveState": "inactive"}, None),
        ("etcd-snapshot.service", {"ActiveState": "failed"}, UnitState.TASK_FAILED),
        ("kube-proxy.service", {"StatusText": "failing: no nft"}, UnitFault(UnitState.FAILING, "no nft")),
    ],
)
def test_a_unit_is_judged_by_its_properties(unit, properties, fault):
    shown = {"Id": unit, "ActiveState": "active", "ActiveEnterTimestampMonotonic": "1000000"} | properties
    assert fault_of(shown, now=1000) == (UnitFault(fault) if isinstance(fault, UnitState) else fault)


def test_only_certificates_that_should_have_been_renewed_are_reported(tmp_path):
    spec = ClusterSpec(name="c", hosts=(HostSpec(name="a", address="127.0.0.1", roles=frozenset({Role.NODE})),))
    folder = tmp_path / "etc/kubernetes/pki"
    folder.mkdir(parents=True)
    (folder / "damaged.crt").write_text("x")
    for name, days in (("kube-proxy", 40), ("cluster-dns", 80)):
        issue_certificates(spec, tmp_path / name, utc_now() - dt.timedelta(days=days))
        shutil.copy(tmp_path / name / f"hosts/a/{name}.crt", folder)
    assert list(survey(tmp_path).expiring) == ["cluster-dns"]


def test_a_host_is_locked_only_while_a_process_holds_the_lock():
    with tempfile.TemporaryDirectory(dir="/dev/shm") as root:  # /run is in memory too
        (lock := Path(root, "run/hanse-provision.lock")).parent.mkdir()
        with lock.open("w") as file:
            assert survey(Path(root)) == HostReport()
            fcntl.flock(file, fcntl.LOCK_EX)
            assert survey(Path(root)) == HostReport(is_locked=True)


@pytest.mark.needs_root
def test_a_full_or_read_only_disk_is_reported_once(tmp_path):
    (disk := tmp_path / "var/lib").mkdir(parents=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1m", "none", disk], check=True)
    try:
        for name in ("kubelet", "containerd"):
            (disk / name).mkdir()
        assert survey(tmp_path).disks == {}
        (disk / "large").write_bytes(bytes(1_020_000))
        assert survey(tmp_path).disks == {str(disk): DiskState.OUT_OF_SPACE}
        subprocess.run(["mount", "-o", "remount,ro", disk], check=True)
        assert survey(tmp_path).disks == {str(disk): DiskState.READ_ONLY}
        assert survey(tmp_path, may_write=False).disks == {str(disk): DiskState.OUT_OF_SPACE}
    finally:
        subprocess.run(["umount", disk], check=True)
