"""An application fails over with its data. tests/soak/test_data_histories.py draws such events at random."""

import asyncio

import pytest

from cluster.api.resources import DEPLOYMENTS
from cluster.data.kinds import CLAIMS, STOPPED
from cluster.machinery.objects import Key
from cluster.machinery.status_errors import Invalid
from federation.api.resources import PLACEMENTS, PROPAGATION_POLICIES
from federation.applications.state.reading import read_data_state
from federation.controllers.status.events import event_entries
from federation.membership.retention.marks import is_retained
from tests.federations.simulated.data_history import HOME, MOVED, POLICY, running_application
from tests.federations.simulated.data_sites import CLAIM, NAME, NAMESPACE
from tests.federations.simulated.moved_database import Killed
from tests.federations.simulated.staged_application import put


async def test_data_follows_through_empty_standbys_and_never_returns_to_an_older_copy(tmp_path):
    async with running_application(tmp_path) as history:
        east, api = history.sites["east"], history.stack.api
        await history.break_backups()
        await history.fail_over()
        first = history.data["restored"]
        placement = await api.get(PLACEMENTS, HOME.name, namespace=NAMESPACE)
        summary, state = history.status(), await read_data_state(api, Key(NAMESPACE, NAME))
        assert (summary["cluster"], summary["backupAgeSeconds"] >= first["ageSeconds"]) == ("west", True)
        assert {"DataRestored", "DataAtRisk"} <= {entry.reason for entry in event_entries(placement, state)}

        await asyncio.sleep(11)  # east is only cut off, and takes the newest backup in the repository
        await history.lose_policy()
        assert is_retained(east.member.get(CLAIMS, CLAIM, NAMESPACE))
        await history.calm_down()
        assert history.data["cluster"] == "west"

        await history.break_backups()
        await history.fail_over()
        assert (history.data["cluster"], len(east.claims())) == ("east", 2)
        await history.calm_down()

        web = east.member.get(DEPLOYMENTS, "web", NAMESPACE)
        web["metadata"]["annotations"][STOPPED], web["spec"]["replicas"] = "2", 0
        east.member.put(DEPLOYMENTS, web)
        await asyncio.sleep(2)
        assert east.member.get(DEPLOYMENTS, "web", NAMESPACE)["spec"]["replicas"] == 0, "a backup has stopped it"

        for change, reason in (
            ({"resourceSelectors": POLICY["resourceSelectors"][1:]}, "must select its BackupSchedule"),
            ({"placement": {"overflow": True}}, "keeps all objects in one cluster"),
            ({"failover": {**POLICY["failover"], "purge": "Never"}}, "older data stop immediately"),
        ):
            with pytest.raises(Invalid, match=reason):
                await put(api, PROPAGATION_POLICIES, NAMESPACE, NAME, spec=POLICY | change)


async def test_a_move_and_a_failover_exclude_each_other(tmp_path):
    async with running_application(tmp_path) as history:
        command = history.commands.command
        await history.fail_over()
        await history.calm_down()

        with pytest.raises(Killed):
            await command("west", "north", objects=MOVED, last_line="Copied").move()
        await history.cut_off()
        await asyncio.sleep(30)
        assert (history.data["cluster"], history.data["operation"]["name"][:5]) == ("west", "move-")
        await command("west", "north", objects=MOVED).roll_back()
        await asyncio.sleep(15)
        assert history.data["cluster"] == "east"
        await history.calm_down()
