"""The output of apt and dnf, the order of an operating system update, and resuming an interrupted update."""

import asyncio
from collections.abc import Iterator
from unittest import mock

import pytest

from cluster.api.storage.replicas import Record
from cluster.maintenance.packages import apt_output, dnf
from cluster.maintenance.packages.kernels import kernels_in, passed_over
from cluster.maintenance.packages.model import Installed, Package, Updates
from cluster.maintenance.packages.space import boot_bytes
from cluster.maintenance.packages.update import Pending
from inventory.sources.nspawn import local_cluster
from provisioner.actions.os_update import apply
from provisioner.actions.os_update.host import HostUpdate, OsState, Results, UpdateOptions, packages_on
from provisioner.errors import HostUnreachableError, ProvisionError
from provisioner.operations import reboot
from provisioner.transports.base import CommandResult
from tests.fakes.fake_transport import FakeTransport
from tests.unit.provisioner.planning import planning_run

SIMULATED = """\
Reading package lists...
The following NEW packages will be installed:
  linux-image-6.1.0-32-amd64
Inst base-files [12.4+deb12u9] (12.4+deb12u10 Debian:12.10/stable [amd64])
Conf base-files (12.4+deb12u10 Debian:12.10/stable [amd64])
Inst libc6:i386 [2.36-9+deb12u9] (2.36-9+deb12u10 Debian:12.10/stable [i386]) []
Inst linux-image-6.1.0-32-amd64 (6.1.129-1 Debian:12.10/stable, Debian-Security:12/stable-security [amd64])
Inst  broken line
Remv old-thing [1.0]
"""
NEWER = OsState(Pending(updates=Updates((Package("libc6", "1", "2"),))))


def plan_os_update(spec, states, *, reboot, takes_turn=False, records=()):
    run, others = planning_run(spec), (None, None, mock.Mock(), Results())
    updates = [HostUpdate(run, *others, host, states.get(host.name, OsState())) for host in spec.hosts]
    return apply.plan_os_update(run, updates, mock.Mock(), UpdateOptions(reboot, 100, 300, takes_turn), records).plan


def test_a_claim_and_its_replica_are_not_in_one_batch():
    spec, records = local_cluster("dev", 7, "10.89.0.0/24", "/key"), [Record(node="dev-5", others=("dev-6",))]
    plan = plan_os_update(spec, {host.name: NEWER for host in spec.hosts}, reboot=True, records=records)

    hosts = [action.host for action in plan if action.id.endswith("/reboot")]
    assert hosts[-3:] == ["dev-5", "dev-7", "dev-6"]
    assert [action.id for action in plan if action.id.startswith("ready/")][-2:] == ["ready/dev-7", "ready/dev-6"]


@pytest.mark.parametrize(("takes_turn", "after"), [(False, "ready/dev-4"), (True, "ready/dev-5")])
def test_a_member_of_a_federation_reboots_one_worker_at_a_time_in_its_turn(takes_turn, after):
    spec = local_cluster("dev", 6, "10.89.0.0/24", "/key")
    plan = plan_os_update(spec, {host.name: NEWER for host in spec.hosts}, reboot=True, takes_turn=takes_turn)
    by_id = {action.id: action for action in plan}
    assert by_id["dev-6/packages"].after == (after,)
    assert by_id["dev-6/cordon"].after == ("dev-6/turn" if takes_turn else "dev-6/packages",)


def test_the_states_of_dpkg_are_parsed():
    status = "amd64\nii  a all 1\nhi  b amd64 1\nrc  c all 1\niU  d i386 2\niHR e amd64 1\nit  f all 1\nun  g  \n"
    installed = apt_output.parse_installed(status)
    assert installed.unfinished == ("d:i386", "e", "f")
    assert dict(installed.versions) == {"a": "1", "b": "1", "d:i386": "2", "e": "1", "f": "1"}


@pytest.mark.parametrize(
    ("running", "kept", "removed"),
    [
        ("6.1.0-3-amd64", "linux-headers-6.1.0-3-common", "linux-image-6.1.0-32-amd64"),
        ("6.12.4+deb13-amd64", "linux-image-6.12.4+deb13-amd64", "linux-image-6.12.43+deb13-amd64"),
        ("6.8.0-40-generic", "linux-hwe-6.8-headers-6.8.0-40", "linux-modules-extra-6.8.0-4-generic"),
        ("6.8.0-40-generic", "linux-image-generic", "linux-hwe-6.8-headers-6.8.0-41"),
    ],
)
def test_only_the_packages_of_other_kernels_count_as_old(running, kept, removed):
    assert [apt_output.is_other_kernel(name, running) for name in (kept, removed)] == [False, True]


@pytest.mark.parametrize(
    ("name", "needed"), [("openssl", 0), ("udev", 110), ("linux-image-6.1.0-3-amd64", 121), ("kernel-core.x86_64", 121)]
)
def test_only_kernels_and_parts_of_the_initramfs_need_space_in_boot(name, needed):
    assert boot_bytes([Package(name, "", "1")], kernel=10, initramfs=100) == needed


@pytest.mark.parametrize(
    ("running", "newer"),
    [
        ("6.1.0-9-amd64", "linux-image-6.1.0-32-amd64"),
        ("6.1.0-32-amd64", None),
        ("6.1.0-9-cloud-amd64", None),
        ("6.12.9+deb13-arm64", "linux-image-6.12.43+deb13+1-arm64"),
        ("6.8.0-40-generic", "linux-image-unsigned-6.8.0-101-generic"),
        ("5.14.0-427.el9.x86_64", "kernel-core.x86_64"),
        ("5.14.0-503.11.1.el9_5.x86_64", None),
        ("5.15.0-1-of-the-provider", None),
    ],
)
def test_a_newer_kernel_of_the_same_flavor_is_missing_if_the_host_has_booted_another(running, newer):
    releases = "6.1.0-9-amd64 6.1.0-32-amd64 6.1.0-33-amd64-dbg 6.1.0-9-cloud-amd64 amd64 6.12.9+deb13-arm64 "
    releases += "6.12.43+deb13+1-arm64 6.8.0-40-generic unsigned-6.8.0-101-generic"
    rpms = {("kernel-core.x86_64", version) for version in ("5.14.0-427.el9", "5.14.0-503.11.1.el9_5")}
    installed = Installed(frozenset({(f"linux-image-{release}", "1") for release in releases.split()} | rpms))

    assert [fix.package for fix in passed_over(kernels_in(installed), running)] == [newer] * bool(newer)


def test_the_output_of_an_apt_simulation_is_parsed() -> None:
    assert apt_output.parse_installations(SIMULATED) == (
        Package("base-files", "12.4+deb12u9", "12.4+deb12u10"),
        Package("libc6:i386", "2.36-9+deb12u9", "2.36-9+deb12u10"),
        Package("linux-image-6.1.0-32-amd64", "", "6.1.129-1"),
    )


def test_the_plan_is_empty_without_updates() -> None:
    spec = local_cluster("dev", 3, "10.89.0.0/24", "/key")
    assert len(plan_os_update(spec, {host.name: OsState() for host in spec.hosts}, reboot=True)) == 0


def test_hosts_without_updates_are_skipped() -> None:
    spec = local_cluster("dev", 5, "10.89.0.0/24", "/key")
    plan = plan_os_update(spec, {"dev-1": NEWER, "dev-5": NEWER}, reboot=True)
    by_id = {action.id: action for action in plan}
    assert {action.host for action in plan} == {"", "dev-1", "dev-5"}
    assert [by_id[each].after for each in ("ready", "dev-1/packages")] == [("snapshot",), ("ready",)]
    assert [by_id[each].after for each in ("ready/dev-1", "dev-5/packages")] == [("dev-1/uncordon",), ("ready/dev-1",)]
    assert str(by_id["dev-1/packages"].changes[0]) == "libc6: 1 -> 2"


def test_a_host_is_drained_before_its_reboot_and_uncordoned_when_it_is_healthy() -> None:
    spec = local_cluster("dev", 1, "10.89.0.0/24", "/key")
    plan = plan_os_update(spec, {"dev-1": NEWER}, reboot=True)
    steps = ("packages", "cordon", "drain", "reboot", "gate", "uncordon")
    order = ["snapshot", "ready", *(f"dev-1/{step}" for step in steps), "ready/dev-1"]
    assert [action.id for action in plan] == order
    assert all(later.after == (earlier,) for earlier, later in zip(order, list(plan)[1:], strict=False))


@pytest.mark.parametrize(
    ("state", "boots", "steps"),
    [
        (NEWER, False, ["packages", "gate"]),
        (OsState(Pending(unfinished=("libc6",))), False, ["packages", "gate"]),
        (OsState(Pending(is_unchecked=True)), False, ["packages", "gate"]),
        (OsState(reboot_due="libc6"), True, ["cordon", "drain", "reboot", "gate", "uncordon"]),
        (OsState(reboot_due="libc6"), False, []),
        (OsState(cordoned=True), True, ["gate", "uncordon"]),
        (OsState(cordoned=True), False, ["gate", "uncordon"]),
    ],
)
def test_the_remaining_steps_of_an_interrupted_run_are_planned(state: OsState, boots: bool, steps: list[str]) -> None:
    spec = local_cluster("dev", 1, "10.89.0.0/24", "/key")
    plan = plan_os_update(spec, {"dev-1": state}, reboot=boots)
    assert [action.id.removeprefix("dev-1/") for action in plan if action.host] == steps


async def test_a_host_is_back_when_its_boot_id_changes() -> None:
    gone = HostUnreachableError("gone", why="it boots", next_step="wait")
    responses: Iterator[str | HostUnreachableError] = iter(["first", gone, "second"])

    async def read_boot_id() -> str:
        response = next(responses)
        if isinstance(response, HostUnreachableError):
            raise response
        return response

    await reboot.wait("dev-1", "first", read_boot_id)
    assert list(responses) == []


async def test_a_host_that_does_not_come_back_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reboot, "TIMEOUT", 0.01)

    async def read_boot_id() -> str:
        await asyncio.sleep(0)
        return "first"

    with pytest.raises(ProvisionError, match="not back") as caught:
        await reboot.wait("dev-1", "first", read_boot_id)
    assert caught.value.host == "dev-1"
    assert caught.value.why == "it has not rebooted"


CHECK_UPDATE = """\

glibc.x86_64                     2.34-168.el9_6.23      baseos
kernel-core.x86_64               5.14.0-570.26.1.el9_6  baseos
openssl.x86_64                   1:3.2.2-6.el9_5.1      baseos
python3-setuptools-wheel-with-a-long-name.noarch
                                 53.0.0-13.el9_6.1      appstream
glibc.src                        2.34-168.el9_6.23      baseos-source
Security: kernel-core-5.14.0-503.el9.x86_64 is an installed security update
Obsoleting Packages
grub2-tools.x86_64               1:2.06-104.el9_6       baseos
    grub2-tools.x86_64           1:2.06-92.el9          @baseos
"""
INSTALLED = """\
glibc.x86_64 2.34-125.el9 100
kernel-core.x86_64 5.14.0-503.el9 200
kernel-core.x86_64 5.14.0-427.el9 100
openssl.x86_64 1:3.2.2-6.el9_5 100
"""


def test_the_output_of_dnf_check_update_is_parsed() -> None:
    assert dnf.parse_updates(CHECK_UPDATE, dnf.parse_rows(INSTALLED)) == (
        Package("glibc.x86_64", "2.34-125.el9", "2.34-168.el9_6.23"),
        Package("kernel-core.x86_64", "5.14.0-503.el9", "5.14.0-570.26.1.el9_6"),
        Package("openssl.x86_64", "1:3.2.2-6.el9_5", "1:3.2.2-6.el9_5.1"),
        Package("python3-setuptools-wheel-with-a-long-name.noarch", "", "53.0.0-13.el9_6.1"),
    )


async def test_a_host_without_apt_and_dnf_is_rejected_with_the_reason() -> None:
    transport = FakeTransport("dev-1")
    transport.answers["sh"] = lambda *_: CommandResult(0, "", "")

    run = planning_run(local_cluster("dev", 1, "10.89.0.0/24", "/key"))
    run.transports["dev-1"] = transport

    with pytest.raises(ProvisionError, match=r"dev-1: cannot update.*neither apt nor dnf"):
        await packages_on(run, run.spec.hosts[0]).__aenter__()
