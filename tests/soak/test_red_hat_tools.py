"""
A node with the tools of the RHEL family: firewalld, NetworkManager and dnf, in Debian's builds.

The tests share one cluster and run in file order.
"""

import json
from pathlib import Path

import pytest

from tests.machines.conftest import Operator, operator as operator
from tests.machines.existing_hosts import OTHER, hosts as hosts, person as person, static
from tests.machines.package_archive import ONLY_THAT_ARCHIVE
from tests.machines.plain_hosts import Hosts
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(1200)
INSTALL = """
systemd-run --unit=install-tools --remain-after-exit --setenv=DEBIAN_FRONTEND=noninteractive sh -ec '
apt-get update -qq
apt-get install -qq --no-install-recommends firewalld netbase network-manager dnf rpm createrepo-c'
"""
# Version 1 of a package that requires a reboot is installed, and the only repository has version 2.
REPOSITORY = r"""
set -e
mkdir -p /var/tmp/rpms /etc/yum.repos.d /etc/dnf/vars /etc/rpm; cd /var/tmp/rpms
for version in 1 2; do
    printf 'Name: microcode_ctl\nEpoch: 4\nVersion: %s\nRelease: 1.el9\nBuildArch: noarch\n' $version > probe.spec
    printf 'Summary: probe\nLicense: MIT\n%%description\nprobe\n%%files\n' >> probe.spec
    rpmbuild --quiet -bb --define '_rpmdir /var/tmp/rpms' probe.spec
done
createrepo_c --quiet .
printf '[probe]\nname=probe\nbaseurl=file:///var/tmp/rpms\ngpgcheck=0\n' > /etc/yum.repos.d/probe.repo
echo 9 > /etc/dnf/vars/releasever
echo '%_dbpath /var/lib/rpm' > /etc/rpm/macros
rpm --install noarch/microcode_ctl-1-1.el9.noarch.rpm
rm /etc/debian_version
"""


def firewall_findings(person: Operator, inventory: str) -> dict[str, str]:
    done = person.provision("preflight", OTHER, f"--inventory={inventory}", "--accept-new-host-keys", "--json")
    events = [json.loads(line) for line in done.out.splitlines()]
    assert events[-1]["event"] == "checked", done.out + done.err
    return {event["check"]: event["cure"] for event in events if event.get("check") in ("net.firewall", "fleet.ports")}


def test_the_cluster_works_after_the_firewalld_commands_that_preflight_prints(
    person: Operator, hosts: Hosts, tmp_path: Path
) -> None:
    hosts.sh(1, INSTALL)
    state = "systemctl show --property=SubState --value install-tools"
    eventually(lambda: hosts.sh(1, state) in ("exited\n", "failed\n"), "the tools to be installed", 600)
    hosts.sh(1, "systemctl start firewalld NetworkManager && firewall-cmd --state")
    inventory = hosts.write_inventory(tmp_path / "hosts.yaml")
    findings = firewall_findings(person, inventory)
    assert set(findings) == {"net.firewall", "fleet.ports"}

    hosts.sh(1, findings["net.firewall"].split("`")[1])

    assert firewall_findings(person, inventory) == {}
    created = static(person, inventory, "--accept-new-host-keys")
    assert created.code == 0, created.err
    verified = person.provision("verify", OTHER)
    assert verified.code == 0, verified.err + verified.out


def test_network_manager_leaves_the_pod_network_alone(hosts: Hosts) -> None:
    hosts.sh(1, "ip link add control0 up type bridge")

    def states() -> dict[str, str]:
        return dict(line.split(":") for line in hosts.sh(1, "nmcli --terse --fields DEVICE,STATE device").splitlines())

    hosts.sh(1, "ip address add 192.0.2.1/32 dev control0")
    eventually(lambda: states().get("control0", "unmanaged") != "unmanaged", "NetworkManager to take another link")
    assert {state for name, state in states().items() if name.startswith("hanse-")} == {"unmanaged"}


def test_os_update_uses_dnf(person: Operator, hosts: Hosts) -> None:
    hosts.sh(0, ONLY_THAT_ARCHIVE)
    hosts.sh(1, REPOSITORY)
    planned = person.provision("os-update", OTHER, "--dry-run")
    assert "microcode_ctl.noarch: 4:1-1.el9 -> 4:2-1.el9" in planned.out, planned.err
    assert "reboot (microcode_ctl)" in planned.out

    done = person.provision("os-update", OTHER, "--no-reboot")

    assert done.code == 0, done.err
    assert hosts.sh(1, "rpm --query microcode_ctl") == "microcode_ctl-2-1.el9.noarch\n"
    assert "Nothing to do" in person.provision("os-update", OTHER, "--no-reboot").out


def test_an_unreadable_dnf_repository_is_an_error(person: Operator, hosts: Hosts) -> None:
    hosts.sh(1, "rm -r /var/tmp/rpms/repodata; echo skip_if_unavailable=True >> /etc/yum.repos.d/probe.repo")

    done = person.provision("os-update", OTHER)

    assert done.code == 1
    assert "plain-2: cannot refresh the package indexes" in done.err
