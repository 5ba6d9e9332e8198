"""A release lists its features, and those of a release without the list follow from its packages."""

import io
import json

import pytest

from inventory.load import load_cluster
from provisioner.bundle.architectures import Architecture
from provisioner.bundle.build import release_metadata
from provisioner.bundle.features import ReleaseFeature
from provisioner.bundle.versions import versions_in
from provisioner.facts.host_facts import HostFacts
from provisioner.machines.existing import ExistingMachines
from provisioner.phases.settings.variables import cgroup_driver, report_missing_hardening
from provisioner.progress import PlainProgress
from provisioner.run import Run
from provisioner.state import ClusterHome
from provisioner.transports.login import SshAccess

SERVICES = {"prometheus": "2.42.0+ds-5", "bird2": "2.0.12-7"}
SELF_CONTAINED = {**SERVICES, "python3.13-minimal": "3.13.5-2"}
NEVER_IMPLIED = set(ReleaseFeature) - {"runtime", "systemd-cgroups", "hardening", "monitoring", "bgp"}


def host_with(release, packages):
    return HostFacts(
        cgroup_version=2,
        releases={"digest": versions_in(release, packages)},
        declared_features={"digest": release.get("features")},
    )


def test_a_new_release_declares_every_feature_whatever_its_packages():
    release = json.loads(json.dumps(release_metadata("digest", Architecture.AMD64, {})))

    assert host_with(release, {}).missing_features("digest") == set()


@pytest.mark.parametrize(
    ("packages", "missing"),
    [
        ({}, set(ReleaseFeature)),
        (SERVICES, {"runtime", "systemd-cgroups", "hardening", *NEVER_IMPLIED}),
        (SELF_CONTAINED, NEVER_IMPLIED),
    ],
)
def test_a_release_without_a_list_has_the_features_of_its_packages(packages, missing):
    facts = host_with({"kubernetes": "1.36.2"}, packages)

    assert facts.missing_features("digest") == missing


def test_the_list_decides_each_feature_separately_and_may_name_unknown_ones():
    declared = [*(set(ReleaseFeature) - {ReleaseFeature.SYSTEMD_CGROUPS}), "from-a-later-version"]

    facts = host_with({"features": declared}, SELF_CONTAINED)

    assert facts.missing_features("digest") == {ReleaseFeature.SYSTEMD_CGROUPS}
    assert (cgroup_driver(facts, "digest"), cgroup_driver(facts, "not unpacked")) == ("cgroupfs", "systemd")


@pytest.mark.parametrize(
    ("profile", "packages", "warns"),
    [("cis", SERVICES, True), ("none", SERVICES, False), ("cis", SELF_CONTAINED, False)],
)
def test_hardening_that_the_release_lacks_is_not_dropped_silently(tmp_path, profile, packages, warns):
    spec = load_cluster(f"hosts: [{{name: m, address: 192.0.2.1}}]\nhardening: {{profile: {profile}}}", "test")
    home, output = ClusterHome(tmp_path, "dev"), io.StringIO()
    access = SshAccess(known_hosts=home.known_hosts)
    run = Run(spec=spec, home=home, provider=ExistingMachines(), access=access, progress=PlainProgress(output))
    run.facts["m"] = host_with({}, packages)

    report_missing_hardening(run, "digest")

    assert ("does not support hardening" in output.getvalue()) == warns
