"""When a window is open, which settings are rejected, which updates it installs, and what the status says."""

import datetime as dt
from dataclasses import asdict
from unittest import mock

import pytest

from cluster.data.kinds import DRILL
from cluster.host_maintenance.agent import Agent
from cluster.host_maintenance.machine import Machine
from cluster.maintenance.health import application_faults
from cluster.maintenance.packages import apt, apt_output, dnf
from cluster.maintenance.packages.model import WITH_PROXY, MissingFix, PackageError
from cluster.maintenance.packages.updaters import Updater
from cluster.maintenance.records import Progress
from cluster.maintenance.window import Window
from inventory.errors import InvalidInventoryError
from inventory.load import load_cluster
from inventory.model import FederationSettings
from inventory.settings.proxy import ENVIRONMENT
from provisioner.actions.status.model import ClusterStatus, HostStatus, WindowStatus
from provisioner.actions.status.read import add_node_status
from provisioner.actions.status.text import status_lines
from provisioner.transports.base import CommandResult
from tests.fakes.fake_transport import FakeTransport

NIGHT = 'days: [sat], start: "23:00", end: "01:00"'
BERLIN = 'days: [sun], start: "02:00", end: "03:00", time_zone: Europe/Berlin'
POLICY = """\
superseded:i386:
  Candidate: 3
  Version table:
     3 500
        500 http://mirror/ubuntu noble-updates/main i386 Packages
     2 500
        500 http://mirror/ubuntu noble-security/main i386 Packages
 *** 1 100
        100 /var/lib/dpkg/status
already-fixed:
  Version table:
     3 500
        500 http://mirror/my-security/ noble-updates/main amd64 Packages
 *** 2 500
        500 http://mirror/ubuntu noble-security/main amd64 Packages
not-installed:
  Version table:
     2 500
        500 http://mirror/ubuntu noble-security/main amd64 Packages
"""


def window_of(fields: str) -> Window:
    text = f"hosts: [{{name: a, address: 192.0.2.1}}]\nmaintenance_window: {{{fields}}}"
    return Window(**asdict(load_cluster(text, "hosts.yaml", name="c").settings.maintenance_window))


def utc(text: str) -> dt.datetime | None:
    return dt.datetime.fromisoformat(f"2027-{text}Z") if text else None


@pytest.mark.parametrize(
    ("fields", "now", "opened", "following"),
    [
        (NIGHT, "01-02T22:59", "", "01-02T23:00"),
        (NIGHT, "01-03T00:59", "01-02T23:00", "01-09T23:00"),
        (NIGHT, "01-03T01:00", "", "01-09T23:00"),
        ('start: "04:00", end: "04:00"', "01-03T03:59", "01-02T04:00", "01-03T04:00"),
        (BERLIN, "03-28T01:30", "03-28T01:00", "04-04T00:00"),  # the clocks skip this hour
        (BERLIN, "10-31T01:30", "", "11-07T01:00"),  # they repeat it
    ],
)
def test_a_window_opens_once_on_each_of_its_days(fields, now, opened, following):
    window = window_of(fields)
    assert (window.opened_at(utc(now)), window.next_opening(utc(now))) == (utc(opened), utc(following))


@pytest.mark.parametrize(
    ("fields", "field"),
    [
        (f"{NIGHT}, time_zone: Europe", "time_zone"),
        (NIGHT.replace("sat", ""), "days"),
        (NIGHT.replace("sat", "weekend"), "days"),
        (NIGHT.replace("23:00", "24:00"), "start"),
        ('start: "02:00"', "end"),
    ],
)
def test_an_invalid_window_is_rejected(fields, field):
    with pytest.raises(InvalidInventoryError, match=field):
        window_of(fields)


def test_a_security_fix_counts_even_if_another_suite_has_a_later_version():
    assert apt_output.parse_security_fixes(POLICY) == {"superseded:i386": True}


async def test_a_host_without_a_security_suite_does_not_count_as_patched():
    host = FakeTransport()
    host.answers["env"] = lambda *_: CommandResult(0, " 500 http://mirror/debian bookworm/main amd64 Packages\n", "")
    with pytest.raises(PackageError, match="no package source"):
        await apt.list_updates(host, only_security=True)


@pytest.mark.parametrize("days", [None, 3, 60], ids=["none", "recent", "stalled"])
async def test_dnf_needs_recent_advisories_for_the_base_system(days):
    def answer(argv, _):
        if "updateinfo" in argv:
            return CommandResult(0, f"    Updated: {dt.date.today() - dt.timedelta(days)} 00:00\n" if days else "", "")
        return CommandResult(0, "", "") if "--security" in argv else CommandResult(100, "glibc.x86_64 2-1 base\n", "")

    host = FakeTransport()
    host.answers |= {"env": answer, "rpm": lambda *_: CommandResult(0, "", "")}
    if days:
        updates = await dnf.list_updates(host, only_security=True)
        assert (updates.packages, updates.others) == ((), 1)
        assert [fix.package for fix in updates.missing_fixes] == ["glibc.x86_64"] * (days > 45)
    else:
        with pytest.raises(PackageError, match="no repository has advisories"):
            await dnf.list_updates(host, only_security=True)


def test_the_hosts_of_a_federation_reject_a_window_with_the_alternative():
    text = f"hosts: [{{name: a, address: 192.0.2.1}}]\nmaintenance_window: {{{NIGHT}}}"
    with pytest.raises(InvalidInventoryError, match="provision os-update"):
        load_cluster(text, "hosts.yaml", name="c", federation=FederationSettings(zone="example.com"))


async def test_a_host_checks_no_service_while_the_window_has_no_work():
    machine, channel = mock.Mock(Machine), mock.Mock(read=mock.AsyncMock(return_value=Progress()))
    assert not await Agent(mock.Mock(), machine, channel, None).step()
    machine.fault.assert_not_called()


def test_package_managers_read_the_proxy_of_the_inventory():
    assert f". {ENVIRONMENT};" in WITH_PROXY[2]


@pytest.mark.parametrize(("maintained", "command"), [("", "kubectl patch node a "), ("a", "provision status c")])
def test_the_status_names_the_way_out_of_a_cordon_unless_the_window_still_needs_it(maintained, command):
    host = HostStatus("a", "192.0.2.1", ["node"], "running", patched="2027-01-03T02:00:00Z", needs_reboot=True)
    node = {"metadata": {"annotations": {"hanse.io/closed-for": "maintenance-window"}}, "spec": {"unschedulable": True}}
    add_node_status(host, node)
    window = WindowStatus(is_active=True, host=maintained)

    lines = status_lines(ClusterStatus("c", "cluster", "static", False, [], [host], maintenance_window=window))

    assert {"Last patched on 2027-01-03: a.", "A reboot is required on a."} <= set(lines)
    assert lines[-1].strip().startswith(command)


@pytest.mark.parametrize("window", [None, WindowStatus()], ids=["without a window", "with a window"])
def test_the_status_names_missing_fixes_and_other_updaters(window):
    host = HostStatus("a", "192.0.2.1", ["node"], "running", patched="2027-01-03T02:00:00Z")
    status = ClusterStatus("c", "cluster", "static", True, [], [host], maintenance_window=window)
    host.other_updaters = [Updater("unattended-upgrades", "turn-off")]
    lines = status_lines(status)
    assert "`turn-off`" in " ".join(lines)
    assert ("needs attention" in lines[0]) == bool(window)

    host.missing_fixes = [MissingFix("openssl", "1", "it is held")]
    lines = status_lines(status)
    assert "needs attention" in lines[0]
    assert "These security fixes are not installed on a: openssl (it is held)." in lines
    assert "Last patched" not in " ".join(lines)


def test_the_workloads_of_a_drill_hold_no_update():
    namespaces = [{"metadata": {"name": name, "labels": {DRILL: "drill"}}} for name in ("drill", "shop")]
    unready = [{"metadata": {"name": "web", "namespace": name}, "spec": {}} for name in ("drill", "shop")]
    assert [fault.subject for fault in application_faults("Deployment", unready, namespaces)] == ["Deployment shop/web"]
