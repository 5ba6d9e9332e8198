"""Updates of a host that is in use, with its real apt, dnf and systemd. The host needs no cluster for that."""

import asyncio
import contextlib
import datetime as dt
from collections.abc import AsyncIterator, Iterator

import pytest

from cluster.maintenance.packages import commands, dnf
from cluster.maintenance.packages.detect import packages_of
from cluster.maintenance.packages.update import HostPackages, Outcome
from cluster.maintenance.packages.updaters import other_updaters
from cluster.waiting import Wait
from provisioner.machines.base_image import DEFAULT_IMAGE
from provisioner.transports.login import SshAccess
from provisioner.transports.ssh import SshTransport, connect
from tests.machines.conftest import Operator
from tests.machines.existing_hosts import person as person, plain_machines
from tests.machines.package_archive import DEAD_REPOSITORY, ONLY_THAT_ARCHIVE, package, update
from tests.machines.plain_hosts import Hosts
from tests.machines.used_hosts import HELD, HELD_FIX, USED
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(300)
PAUSED = "touch /run/began; until [ -e /run/go-on ]; do sleep 0.2; done"
AS_NEW = r"""
touch /run/go-on
rm -rf /run/reboot-required /run/hanse-packages /var/lib/hanse /etc/apt/preferences.d/* /boot/* /etc/probe.conf
names=$(dpkg-query --show --showformat='${Package}\n' | grep -E '^(hanse-|linux-image-|intel-microcode|libc6-probe)')
[ -z "$names" ] || dpkg --purge --force-all $names >/dev/null 2>&1
umount /boot 2>/dev/null; rm -f /run/began /run/go-on
"""
WITH_DNF = """
apt-get update -qq
DEBIAN_FRONTEND=noninteractive apt-get install -qq --no-install-recommends dnf rpm createrepo-c >/dev/null 2>&1
"""
# Version 1 of three packages is installed, and the repository has version 2. An advisory of $date covers two of them.
RPMS = r"""
set -e
rm -rf /var/tmp/rpms /var/lib/rpm /var/cache/dnf
mkdir -p /var/tmp/rpms /etc/yum.repos.d /etc/dnf/vars /etc/rpm; cd /var/tmp/rpms
for name in microcode_ctl excluded feature; do for version in 1 2; do
    printf 'Name: %s\nVersion: %s\nRelease: 1.el9\nBuildArch: noarch\n' $name $version > probe.spec
    printf 'Summary: probe\nLicense: MIT\n%%description\nprobe\n%%files\n' >> probe.spec
    rpmbuild --quiet -bb --define '_rpmdir /var/tmp/rpms' probe.spec
done; done
createrepo_c --quiet .
{
    echo '<updates><update type="security" status="final"><id>SA-1</id><title>Fix</title>'
    echo "<issued date='$date 00:00:00'/><updated date='$date 00:00:00'/><pkglist><collection>"
    for name in microcode_ctl excluded; do
        echo "<package name='$name' version='2' release='1.el9' epoch='0' arch='noarch'>"
        echo '<filename>any.rpm</filename></package>'
    done
    echo '</collection></pkglist></update></updates>'
} > updateinfo.xml
modifyrepo_c --compress-type=gz updateinfo.xml repodata
printf '[probe]\nname=probe\nbaseurl=file:///var/tmp/rpms\ngpgcheck=0\nexclude=excluded\n' > /etc/yum.repos.d/probe.repo
echo 9 > /etc/dnf/vars/releasever
echo '%_dbpath /var/lib/rpm' > /etc/rpm/macros
rpm --install noarch/*-1-1.el9.noarch.rpm 2>/dev/null
"""


@pytest.fixture(scope="module")
def machine(person: Operator) -> Iterator[Hosts]:
    with plain_machines(person, DEFAULT_IMAGE, 1) as hosts:
        hosts.sh(0, WITH_DNF + USED)
        yield hosts


class Host:
    def __init__(self, hosts: Hosts) -> None:
        self.hosts, self.lines = hosts, list[str]()

    def sh(self, script: str) -> str:
        return self.hosts.sh(0, script).strip()

    def versions(self, *names: str) -> str:
        return self.sh(f"dpkg-query --show --showformat='${{Version}} ' {' '.join(names)}")

    def wait_for(self, path: str) -> None:
        eventually(lambda: self.sh(f"test ! -e {path} || echo yes"), f"{path} exists", 120)

    @contextlib.asynccontextmanager
    async def connected(self) -> AsyncIterator[SshTransport]:
        transport = await connect(self.hosts.spec.hosts[0], SshAccess(known_hosts=self.hosts.home.known_hosts))
        try:
            yield transport
        finally:
            await transport.close()

    @contextlib.asynccontextmanager
    async def packages(self) -> AsyncIterator[HostPackages]:
        async with self.connected() as transport:
            yield await packages_of(transport, self.lines.append)

    async def update(self, *, only_security: bool = True) -> Outcome:
        async with self.packages() as packages:
            return await packages.update(only_security=only_security)

    async def interrupt_update(self) -> None:
        """Close the connection of an update as soon as a script that is PAUSED has begun."""
        updating = asyncio.create_task(self.update())
        while not await asyncio.to_thread(self.sh, "test ! -e /run/began || echo yes"):
            assert not updating.done(), updating.result()
        updating.cancel()
        await asyncio.wait([updating])

    def cut_power(self) -> None:
        """End dpkg as a power cut does."""
        self.sh("systemctl kill --signal=KILL hanse-packages")
        eventually(lambda: self.sh("systemctl is-active hanse-packages || true") != "active", "dpkg has ended")


@pytest.fixture
def host(machine: Hosts) -> Host:
    machine.sh(0, AS_NEW + ONLY_THAT_ARCHIVE)
    return Host(machine)


async def test_each_security_fix_is_installed_or_named_with_its_reason(host: Host) -> None:
    host.sh(
        HELD_FIX
        + package("hanse-plugin", 1)
        + update("hanse-breaking", fields="Breaks: hanse-plugin")
        + update("hanse-needy", fields="Depends: hanse-absent")
        + update("hanse-follower", fields=f"Depends: {HELD} (>= 2)")
        + update("hanse-pinned")
        + package("hanse-library", 1, "updates")
        + update("hanse-plain", fields="Depends: hanse-library")
        + update("hanse-feature", "updates")
        + r"printf 'Package: hanse-pinned\nPin: version 1\nPin-Priority: 1001\n' > /etc/apt/preferences.d/pin"
    )

    outcome = await host.update()

    assert (outcome.error, outcome.changed, outcome.needs_reboot) == (None, 2, False)
    assert {fix.package: fix.reason.partition(":")[0] for fix in outcome.missing_fixes} == {
        "hanse-breaking": "it would remove hanse-plugin",
        "hanse-follower": "its dependencies cannot be met",
        HELD: "it is held",
        "hanse-needy": "its dependencies cannot be met",
        "hanse-pinned": "a pin in /etc/apt selects another version",
    }
    assert host.versions("hanse-feature", "hanse-plain", "hanse-plugin") == "1 2 1"
    assert host.sh("apt-mark showauto | grep hanse-") == "hanse-library"

    host.sh(f"apt-get install -qq --allow-change-held-packages {HELD} >/dev/null")
    async with host.packages() as packages:
        state = await packages.read_state()
    assert (state.patched, state.remaining.other_updates) == ("", 1)
    assert {*outcome.missing_fixes} - {*state.remaining.missing_fixes} == {outcome.missing_fixes[2]}


async def test_an_installation_outlasts_its_connection_and_a_restart_of_services(host: Host) -> None:
    host.sh(update("hanse-slow", postinst=f"{PAUSED}; systemctl daemon-reexec; systemctl restart hanse-packages; true"))

    await host.interrupt_update()

    async with host.packages() as packages:
        assert "hanse-packages.service" in await packages.why_no_reboot()
        assert not (await packages.read_state()).unfinished
        resumed = asyncio.create_task(packages.update())
        await asyncio.to_thread(eventually, lambda: "waiting" in host.lines[-1], "the next run waits")
        host.sh("touch /run/go-on")
        outcome = await resumed
        assert (await packages.read_state()).patched
    assert outcome == Outcome(changed=1), "the run must check what the earlier one has installed"
    assert (host.versions("hanse-slow"), host.sh("dpkg --audit")) == ("2", "")
    assert not [line for line in host.lines if "interrupted" in line]


@pytest.mark.parametrize("script", ["preinst", "postinst"])
async def test_an_installation_that_a_power_cut_has_ended_is_finished(host: Host, script: str) -> None:
    def configuration(text: str) -> str:
        return f"mkdir etc; echo {text} > etc/probe.conf; echo /etc/probe.conf > DEBIAN/conffiles"

    pause = f"printf '#!/bin/sh\\n%s\\n' '{PAUSED}' > DEBIAN/{script}; chmod 755 DEBIAN/{script}"
    host.sh(
        update("hanse-a", files=pause)
        + package("hanse-b", 1, files=configuration("old"))
        + package("hanse-b", 2, "security", fields="Depends: hanse-a (>= 2)", files=configuration("new"))
        + "echo edited > /etc/probe.conf"
    )
    await host.interrupt_update()
    host.cut_power()
    host.sh("touch /run/go-on")
    async with host.packages() as packages:
        assert "hanse-a" in (await packages.read_state()).unfinished
        assert "is incomplete" in await packages.why_no_reboot()
        assert (await packages.find_pending(dry=True)).has_work

    outcome = await host.update()

    assert outcome.error is None
    assert (host.versions("hanse-a", "hanse-b"), host.sh("dpkg --audit; cat /etc/probe.conf")) == ("2 2", "edited")


async def test_an_update_waits_for_another_package_manager(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    host.sh(update("hanse-fix") + package("hanse-other", 1, "updates", postinst=PAUSED) + "apt-get update -qq")
    host.sh("systemd-run --quiet --collect apt-get install -y hanse-other")
    host.wait_for("/run/began")
    with monkeypatch.context() as impatient:
        impatient.setattr(commands, "BUSY_SECONDS", 0.0)
        outcome = await host.update()
    assert ("apt-get (process" in outcome.error.why, outcome.is_damaged) == (True, False)

    updating = asyncio.create_task(host.update())
    await asyncio.to_thread(eventually, lambda: len(host.lines) == 2, "it waits")
    host.sh("touch /run/go-on")

    assert (await updating).error is None
    assert host.versions("hanse-fix", "hanse-other") == "2 1"


@pytest.mark.parametrize(
    ("past", "what"),
    [
        (DEAD_REPOSITORY, "cannot refresh the package indexes"),
        ("rm /var/tmp/suites/hanse-fix_2.deb", "cannot download the packages"),
        (update("hanse-huge", fields="Installed-Size: 900000000000"), "there is not enough space in /usr"),
        (f"set +e\n{package('hanse-broken', 1, postinst='exit 1')}true", "cannot finish an interrupted installation"),
    ],
    ids=["dead repository", "missing file", "full disk", "package that someone has left broken"],
)
async def test_a_failure_before_anything_is_installed_is_no_damage(host: Host, past: str, what: str) -> None:
    host.sh(update("hanse-fix") + past)

    outcome = await host.update()

    assert (outcome.error.what, outcome.is_damaged, outcome.changed) == (what, False, 0)
    assert host.versions("hanse-fix") == "1"


async def test_an_update_that_fails_halfway_is_damage_in_each_run(host: Host) -> None:
    host.sh(update("hanse-fix", postinst="exit 1"))

    for outcome in (await host.update(), await host.update()):
        assert outcome.is_damaged
        assert "hanse-fix" in outcome.error.why


async def test_old_kernels_make_room_for_the_new_one_and_the_running_one_stays(host: Host) -> None:
    def kernel(release: str, version: int, suite: str = "") -> str:
        files = f"mkdir boot; head -c 10000000 /dev/zero > boot/vmlinuz-{release}"
        return package(f"linux-image-{release}", version, suite, files=files)

    def metapackage(version: int, release: str, suite: str = "") -> str:
        return package("hanse-kernel", version, suite, fields=f"Depends: linux-image-{release}")

    running, old = host.sh("uname -r").lower(), ["90.1.0-1-amd64", "90.1.0-2-amd64", "90.1.0-3-amd64"]
    host.sh(
        "mount -t tmpfs -o size=45M boot /boot\n"
        + "".join(kernel(release, number) for number, release in enumerate([running, *old], 1))
        + metapackage(1, old[-1])
        + package("hanse-orphan", 1)
        + kernel("90.1.0-4-amd64", 5, "security")
        + metapackage(2, "90.1.0-4-amd64", "security")
    )
    assert (await host.update()).error.what == "there is not enough space in /boot"

    host.sh("apt-mark auto 'linux-image-*' hanse-orphan >/dev/null")
    outcome = await host.update()

    assert (outcome.error, outcome.needs_reboot) == (None, True)
    assert {*host.sh("ls /boot").split()} == {f"vmlinuz-{each}" for each in (running, old[-1], "90.1.0-4-amd64")}
    assert "linux-image-90.1.0-4-amd64" in host.sh("apt-mark showauto")
    assert host.versions("hanse-orphan") == "1"


async def test_a_kernel_that_the_boot_loader_passes_over_is_a_missing_fix(host: Host) -> None:
    running = host.sh("uname -r").lower()
    newer = f"linux-image-9{running}"
    host.sh(package(f"linux-image-{running}", 1) + package(newer, 1))
    assert (await host.update()).missing_fixes == (), "the reboot is still to come"
    host.sh("rm -r /run/hanse-packages; touch -d '1 year ago' /var/lib/dpkg/info/linux-image-*")

    outcome = await host.update()

    assert [fix.package for fix in outcome.missing_fixes] == [newer]
    async with host.packages() as packages:
        assert (await packages.read_state()).remaining.missing_fixes == outcome.missing_fixes


@pytest.mark.parametrize(
    ("change", "why"),
    [
        (package("intel-microcode", 1), "intel-microcode"),
        (package("libc6-probe-dev", 1), ""),
        (package("linux-image-1", 1, files="cp DEBIAN/postinst DEBIAN/postrm") + "dpkg -r linux-image-1", ""),
    ],
    ids=["microcode", "headers of the C library", "removed kernel"],
)
async def test_only_what_a_boot_loads_requires_a_reboot(host: Host, change: str, why: str) -> None:
    host.sh(change)

    async with host.packages() as packages:
        assert await packages.reboot_due() == why


async def test_a_program_that_blocks_the_shutdown_delays_the_reboot(host: Host) -> None:
    host.sh(f"systemd-run --quiet --collect --unit=backup systemd-inhibit --what=shutdown sh -c '{PAUSED}'")
    host.wait_for("/run/began")

    async with host.packages() as packages:
        assert "blocks the shutdown" in await packages.why_no_reboot()
        host.sh("systemctl stop backup")
        assert not await Wait(60).last_obstacle(packages.why_no_reboot)


async def test_an_approved_update_leaves_out_what_someone_else_has_changed_since(host: Host) -> None:
    host.sh(update("hanse-a") + update("hanse-b"))
    async with host.packages() as packages:
        approved = (await packages.find_pending()).changes
        host.sh(package("hanse-a", 3) + update("hanse-c") + "apt-get update -qq")

        outcome = await packages.update(approved=approved)

    assert (outcome.error, [fix.package for fix in outcome.missing_fixes]) == (None, ["hanse-c"])
    assert host.versions("hanse-a", "hanse-b", "hanse-c") == "3 2 1"


async def test_an_update_deletes_its_own_downloads(host: Host) -> None:
    host.sh(update("hanse-fix") + "sed -i s/file:/copy:/ /etc/apt/sources.list")
    host.sh("touch /var/cache/apt/archives/hanse-own.deb")

    assert (await host.update()).changed == 1
    assert host.sh("cd /var/cache/apt/archives; ls hanse-*") == "hanse-own.deb"


async def test_a_wrong_clock_neither_causes_nor_hides_a_reboot(host: Host) -> None:
    files = "/var/lib/dpkg/info/linux-image-90.1.0-1-amd64.list"
    host.sh(update("linux-image-90.1.0-1-amd64") + f"touch -d '1 year' {files}")
    async with host.packages() as packages:
        assert not await packages.reboot_due()

        await packages.update()
        host.sh(f"touch -d '1 year ago' {files}")

        assert await packages.reboot_due() == "linux-image-90.1.0-1-amd64"


@pytest.mark.parametrize(("days", "missing"), [(3, ["excluded"]), (60, ["excluded", "feature"])], ids=["new", "old"])
async def test_dnf_names_excluded_fixes_and_does_not_trust_old_advisories(host: Host, days: int, missing) -> None:
    host.sh(f"date={dt.date.today() - dt.timedelta(days)}{RPMS}")

    async with host.connected() as transport:
        outcome = await HostPackages(transport, dnf).update(only_security=True)

    assert (outcome.error, outcome.changed, outcome.needs_reboot) == (None, 1, True)
    assert [fix.package for fix in outcome.missing_fixes] == [f"{name}.noarch" for name in missing]
    assert host.sh("rpm --query --queryformat='%{VERSION} ' excluded feature microcode_ctl") == "1 1 2"


async def test_dnf_finishes_an_update_that_has_left_both_versions(host: Host) -> None:
    host.sh(f"date={dt.date.today()}{RPMS}rpm --install noarch/feature-2-1.el9.noarch.rpm 2>/dev/null")

    async with host.connected() as transport:
        packages = HostPackages(transport, dnf)
        assert (await packages.read_state()).unfinished == ("feature.noarch",)
        assert (await packages.update()).error is None

    assert host.sh("rpm --query feature") == "feature-2-1.el9.noarch"


async def test_another_updater_is_found_until_its_command_has_turned_it_off(host: Host) -> None:
    async with host.connected() as transport:
        [updater] = await other_updaters(transport)
        assert updater.name == "unattended-upgrades"

        host.sh(updater.off_command)

        assert await other_updaters(transport) == []
