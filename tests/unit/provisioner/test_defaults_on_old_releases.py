"""The hosts of an older cluster get its defaults with the upgrade, so that a new version of Hanse plans no change."""

import dataclasses
import json

import pytest

from inventory.kept import with_kept_settings
from inventory.kept_model import NOTHING_KEPT, ON_MASTERS
from provisioner.bundle.features import ReleaseFeature
from provisioner.bundle.versions import UNKNOWN_VERSIONS
from provisioner.errors import InventoryError
from provisioner.facts.host_facts import HostFacts
from provisioner.phases.settings.variables import settings_of_hosts
from tests.earlier_defaults import FIRST
from tests.unit.provisioner.counted_work import run_of

NAMES = (ON_MASTERS, "--feature-gates", "imagePullCredentialsVerificationPolicy")


@pytest.mark.parametrize(
    ("defaults", "features", "written"),
    [(FIRST, None, ()), (FIRST, list(ReleaseFeature), NAMES), (NOTHING_KEPT, None, (ON_MASTERS,))],
)
def test_defaults_are_written_unless_cluster_and_release_are_old(tmp_path, defaults, features, written):
    run = run_of(tmp_path, 1)
    run = dataclasses.replace(run, spec=with_kept_settings(run.spec, defaults))
    run.facts["dev-1"] = HostFacts(releases={"digest": UNKNOWN_VERSIONS}, declared_features={"digest": features})

    settings = json.dumps(settings_of_hosts(run, run.spec.hosts, "digest", str))

    assert tuple(name for name in NAMES if name in settings) == written


@pytest.mark.parametrize(("defaults", "period"), [(FIRST, None), (NOTHING_KEPT, '"60s"')])
def test_a_cluster_stops_its_pods_at_shutdown_unless_it_awaits_the_upgrade(tmp_path, defaults, period):
    run = run_of(tmp_path, 1)
    run = dataclasses.replace(run, spec=with_kept_settings(run.spec, defaults))
    run.facts["dev-1"] = HostFacts(releases={"digest": UNKNOWN_VERSIONS}, declared_features={"digest": None})

    settings = settings_of_hosts(run, run.spec.hosts, "digest", str)["dev-1"]

    assert settings["kubelet"].get("shutdownGracePeriod") == period


def test_an_old_release_is_rejected_on_a_shared_machine(tmp_path):
    run = run_of(tmp_path, 1)
    run.facts["dev-1"] = HostFacts(releases={"digest": UNKNOWN_VERSIONS}, declared_features={"digest": None})

    with pytest.raises(InventoryError, match="does not support `shares_machine`"):
        settings_of_hosts(run, [dataclasses.replace(run.spec.hosts[0], shares_machine=True)], "digest", str)
