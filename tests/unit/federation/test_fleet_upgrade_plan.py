"""`federate upgrade --members` does not pass over a member because this machine cannot reach its cluster."""

from unittest import mock

import pytest

from federation.errors import FederateError
from federation.host.home import FederationConfig, Home
from federation.host.lifecycle import fleet_upgrade, upgrades
from federation.host.lifecycle.member_upgrade import Pace

EAST = {"metadata": {"name": "east"}, "spec": {"uid": "1"}, "status": {"phase": "Ready"}}


@pytest.fixture
def plan_with_unusable(tmp_path, monkeypatch):
    """Return the plan for the member east, on a machine whose only cluster has a damaged kubeconfig."""
    monkeypatch.setenv("HANSE_HOME", str(tmp_path))
    (home := Home("prod")).write(FederationConfig("prod", "fed.example.com"))
    monkeypatch.setattr(fleet_upgrade, "call", mock.Mock(side_effect=[{"items": [EAST]}, "1.37"]))
    monkeypatch.setattr(fleet_upgrade, "unfinished_members", lambda _: [])

    def plan(cluster):
        (tmp_path / "clusters" / cluster).mkdir(parents=True)
        (tmp_path / "clusters" / cluster / "kubeconfig").write_text("[")
        return fleet_upgrade.plan_fleet(home, (), upgrades.UpgradeOptions(), Pace(drain=0, soak=0, timeout=1), print)

    return plan


def test_a_cluster_with_the_members_name_stops_the_upgrade(plan_with_unusable):
    with pytest.raises(FederateError, match=r"cluster east cannot be upgraded.*`provision status east`"):
        plan_with_unusable("east")


def test_a_cluster_with_another_name_is_named_in_the_reason(plan_with_unusable):
    assert "unless it is dev, which did not respond" in plan_with_unusable("dev").skipped["east"]
