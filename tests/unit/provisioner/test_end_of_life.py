"""`provision status` names the components that upstream no longer supports."""

from datetime import date

import pytest

from inventory.model import ComponentBuild
from provisioner.actions.status.end_of_life import END_OF_LIFE, unsupported_components
from provisioner.actions.status.model import ClusterStatus, HostStatus
from provisioner.actions.status.overview import summarize
from provisioner.actions.status.text import status_json, status_lines
from provisioner.bundle.architectures import Architecture
from provisioner.bundle.builds import CONTAINERD_VERSION, DEBIAN, Builds, Pinned
from provisioner.bundle.contents import PACKAGES
from provisioner.bundle.debian.lock import read_lock
from provisioner.bundle.templates import PLAYBOOKS
from provisioner.bundle.versions import minor_of, versions_in
from tests.packages import ROOT

TODAY = date(2026, 12, 1)
HOSTS = Builds(pinned=Pinned.PREFERRED)
SELECT = "Select a supported build with `components` in the inventory"


def host(role="node", **components):
    return HostStatus("c-1", "192.0.2.1", [role], "running", components=components)


@pytest.mark.parametrize(
    ("version", "today", "ends"),
    [
        ("2.1.9", date(2026, 7, 3), []),
        ("2.1.9", date(2026, 7, 4), ["2026-07-03"]),
        ("2.0.7", TODAY, []),
        ("1.6.20", TODAY, [""]),
        ("2.10.0", TODAY, []),
    ],
)
def test_support_depends_on_the_minor_version_and_the_day(version, today, ends):
    unsupported = unsupported_components([host(containerd=version)], today, HOSTS, monitoring=False)

    assert [component.end_of_life for component in unsupported] == ends


def test_only_components_in_use_are_named():
    hosts = [host("etcd", containerd="2.1.9", prometheus="3.5.3", bird="2.0.1")]

    assert unsupported_components(hosts, TODAY, HOSTS, monitoring=False) == []
    assert [component.name for component in unsupported_components(hosts, TODAY, HOSTS, monitoring=True)] == [
        "prometheus"
    ]


def test_status_names_a_version_once():
    hosts = [host(containerd="2.1.9")] * 2
    unsupported = unsupported_components(hosts, TODAY, HOSTS, monitoring=False)
    status = ClusterStatus("c", "cluster", "local", True, [], hosts, unsupported_components=unsupported)

    assert status_lines(status)[-1].startswith("containerd 2.1.9 reached its end of life on 2026-07-03")
    assert status_json(status)["unsupported_components"] == [
        {"name": "containerd", "version": "2.1.9", "end_of_life": "2026-07-03", "remedy": "upgrade"}
    ]


@pytest.mark.parametrize(
    ("builds", "manual_steps"),
    [
        (DEBIAN, []),
        (HOSTS, ["It is Debian's build"]),
        (Builds((ComponentBuild(name="containerd", version="2.1.9", downloads=()),), Pinned.PREFERRED), [SELECT]),
    ],
)
def test_debians_containerd_needs_attention_except_on_local_machines(builds, manual_steps):
    hosts = [host(containerd="2.1.9")]
    unsupported = unsupported_components(hosts, TODAY, builds, monitoring=False)
    status = ClusterStatus("c", "cluster", "local", True, [], hosts, unsupported_components=unsupported)

    findings = [advice for advice in summarize(status, "").advice if advice.finding == "end-of-life.containerd"]

    assert [advice.manual_step.partition(".")[0] for advice in findings] == manual_steps


def test_the_pinned_containerd_has_an_end_of_life_in_the_manual():
    major, minor = minor_of(CONTAINERD_VERSION)

    row = f"| containerd {major}.{minor} | {END_OF_LIFE['containerd'][major, minor]}"
    assert row in (ROOT / "docs/create/releases.md").read_text()


@pytest.mark.parametrize("architecture", Architecture)
def test_code_is_prepared_for_the_locked_versions(architecture):
    locked = versions_in({}, {name: package.version for name, package in read_lock()[architecture].items()})
    etcd_unit = (PLAYBOOKS / "roles/etcd_member/templates/etcd.service.j2").read_text()

    assert [name for name, ends in END_OF_LIFE.items() if minor_of(getattr(locked, name)) not in ends] == []
    assert minor_of(locked.etcd) < (3, 7) or "--experimental-" not in etcd_unit, "etcd 3.7 has no experimental flags"


def test_the_manual_has_the_end_of_life_of_every_bundled_program():
    table = (ROOT / "docs/create/releases.md").read_text().partition("| Program |")[2].partition("\n\n")[0]
    locked = versions_in({}, {name: package.version for name, package in read_lock()[Architecture.AMD64].items()})
    programs = [name for names in PACKAGES.values() for name in names if not name.startswith(("lib", "ca-"))]

    for name, ends in END_OF_LIFE.items():
        major, minor = minor_of(getattr(locked, name))
        assert f"| {name} {major}.{minor} | {ends[major, minor]}" in table.replace("*", "")
    assert [name for name in programs if name not in table and not name.startswith(("etcd-", "python3"))] == []


def test_runc_of_the_previous_release_is_unsupported():
    assert [
        each.end_of_life for each in unsupported_components([host(runc="1.3.6")], TODAY, HOSTS, monitoring=False)
    ] == ["2026-10-31"]
