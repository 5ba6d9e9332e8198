"""Histories of fleet upgrades hold their properties, and each property fails without its safeguard."""

import copy
import os
from unittest import mock

import pytest

from cluster.client.rest import ApiClient
from cluster.data.kinds import DEFINITIONS
from cluster.testing import control_plane
from federation.api.kinds import definitions
from federation.api.resources import CLUSTER_REMEDIES
from federation.host.lifecycle.member_upgrade import MemberUpgrade, _apply_remedy
from federation.membership.remedies import DOWNTIME
from tests.federations.simulated.upgrade_history import run_upgrade_history
from tests.seeds import seeds
from tests.waiting import until_passes

pytestmark = pytest.mark.timeout(600)

HISTORIES = int(os.environ.get("HANSE_UPGRADE_HISTORIES", "4"))


@pytest.mark.parametrize("number", seeds(HISTORIES))
def test_a_history_holds_all_properties(number):
    run_upgrade_history(number)


@pytest.mark.parametrize(
    ("safeguard", "violation"), [("_drain", "while clients use it"), ("_roll_back", "in spite of the failure")]
)
def test_a_property_fails_without_its_safeguard(safeguard, violation):
    with mock.patch.object(MemberUpgrade, safeguard, return_value=""), pytest.raises(AssertionError, match=violation):
        run_upgrade_history(0, attempts=1)


async def test_a_federation_from_before_turns_gets_the_remedy_without_its_request():
    [earlier] = [copy.deepcopy(each) for each in definitions() if each["spec"]["names"]["kind"] == "ClusterRemedy"]
    for version in earlier["spec"]["versions"]:
        version["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"].pop(DOWNTIME, None)
    spec = {"clusterAffinity": {"clusterNames": ["east"]}, "traffic": "Drain", DOWNTIME: 0}
    head = {"apiVersion": "federation.hanse.io/v1beta1", "kind": "ClusterRemedy", "metadata": {"name": "upgrade"}}
    with control_plane() as running:
        async with ApiClient.from_kubeconfig(str(running.kubeconfig)) as api:
            await api.create(DEFINITIONS, earlier)
            await until_passes(lambda: api.list(CLUSTER_REMEDIES), "the kind is served")

            stored = await _apply_remedy(api, {**head, "spec": spec})

    assert (stored["spec"]["traffic"], DOWNTIME in stored["spec"]) == ("Drain", False)
