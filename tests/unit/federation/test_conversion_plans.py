"""The plan of `federate protect` tells a claim that cannot be converted from a dry run that has failed."""

from types import SimpleNamespace
from unittest import mock

import pytest

from cluster.api.storage.classes import INSTANT_CLASS, STORAGE_CLASSES, local_class
from cluster.api.storage.local_volumes import Backing
from federation.applications.command import conversion
from federation.applications.command.claims import ClaimPlan, with_conversions
from federation.errors import FederateError, WrongInputError
from tests.fakes.memory_api import MemoryApi, MemoryClient

NAMES = ("data", "log")


async def planned(run_provision, *, is_requested=True):
    member = MemoryClient(MemoryApi())
    await member.create(STORAGE_CLASSES, local_class(INSTANT_CLASS, backing=Backing.BTRFS))
    claims = [{"metadata": {"name": name}, "spec": {"volumeName": name, "accessModes": []}} for name in NAMES]
    application = SimpleNamespace(namespace={"metadata": {"name": "shop"}}, claims=claims)
    plans = [ClaimPlan(name=name, storage_class="local") for name in NAMES]
    converter = conversion.VolumeMoves({}, print, {"east": "east"})
    with mock.patch.object(conversion, "run_provision", run_provision):
        plans = await with_conversions(plans, member, "east", application, converter, is_requested=is_requested)
    return [(plan.downtime, plan.not_convertible) for plan in plans]


def restart_of(claim):
    return {
        "actions": [{"changes": [{"field": claim, "after": "east-1"}, {"field": "downtime", "after": "a restart"}]}]
    }


async def test_one_dry_run_serves_all_claims():
    assert await planned(mock.Mock(side_effect=[restart_of("shop/log")])) == [("none", ""), ("a restart", "")]


async def test_a_refusal_is_given_only_for_its_claim():
    def refuse_log(arguments, _report):
        if "shop/log" in arguments:
            raise WrongInputError("the volumes cannot be moved", why="its Pod has no controller", next_step="")
        return restart_of("shop/data")

    assert await planned(refuse_log) == [("a restart", ""), ("", "its Pod has no controller")]


async def test_a_lock_ends_the_command_only_if_it_is_to_convert():
    locked = mock.Mock(side_effect=FederateError("east is being changed", why="a run holds the lock", next_step=""))

    assert await planned(locked, is_requested=False) == [("", "at the moment, a run holds the lock")] * 2
    with pytest.raises(FederateError, match="holds the lock"):
        await planned(locked)
