"""Changed templates alone do not change a cluster whose release has no runtime, and they hide no other change."""

from unittest import mock

import pytest

from provisioner.actions.cluster import old_templates
from provisioner.bundle.features import ReleaseFeature
from provisioner.phases import configure_hosts
from tests.operators.history import run_history
from tests.operators.simulated.site import simulated_site
from tests.operators.site import KILLED


@pytest.fixture
def team(tmp_path):
    with simulated_site(tmp_path / "site", makes_machines=False) as site:
        team = run_history(site, 1, [], size=(1, 0))
        with (
            mock.patch.object(configure_hosts, "project_files", return_value={"ansible.cfg": "newer"}),
            mock.patch.object(old_templates, "missing_features", return_value={ReleaseFeature.RUNTIME}),
        ):
            yield team


def planned_actions(team, *options):
    return team.succeed("cluster", team.cluster, *options, "--dry-run").events[-1]["actions"]


def test_files_stay_until_the_inventory_changes_or_a_run_is_interrupted(team):
    changed = team.inventory_option({**team.inventory(), "etcd": {"snapshots_kept": 7}})
    assert planned_actions(team) == []
    assert planned_actions(team, changed)

    assert team.run(["cluster", team.cluster, changed], "begun host-1/settings").exit_code == KILLED
    assert planned_actions(team)
