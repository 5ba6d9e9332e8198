"""The hosts of an older cluster get its defaults with the upgrade, so that a new version of Hanse plans no change."""

import dataclasses

import pytest

from inventory.kept import with_kept_settings
from inventory.kept_model import NOTHING_KEPT
from provisioner.bundle.versions import UNKNOWN_VERSIONS
from provisioner.facts.host_facts import HostFacts
from provisioner.phases.settings.variables import settings_of_hosts
from tests.earlier_defaults import FIRST
from tests.unit.provisioner.counted_work import run_of


@pytest.mark.parametrize(("defaults", "period"), [(FIRST, None), (NOTHING_KEPT, '"60s"')])
def test_a_cluster_stops_its_pods_at_shutdown_unless_it_awaits_the_upgrade(tmp_path, defaults, period):
    run = run_of(tmp_path, 1)
    run = dataclasses.replace(run, spec=with_kept_settings(run.spec, defaults))
    run.facts["dev-1"] = HostFacts(releases={"digest": UNKNOWN_VERSIONS})

    settings = settings_of_hosts(run, run.spec.hosts, "digest", str)["dev-1"]

    assert settings["kubelet"].get("shutdownGracePeriod") == period
