"""The schedule of an idle application confirms its last backup, which then counts as recent."""

import asyncio
import contextlib

import pytest

from cluster.api.resources import SECRETS
from cluster.clock import utc_now
from tests.federations.simulated.backup_sites import backup_sites
from tests.federations.simulated.data_sites import FILE, NAMESPACE


@contextlib.asynccontextmanager
async def idle_site(home, **spec):
    async with backup_sites(home, "east") as (bucket, east):
        east.clock_error = 86_400 - utc_now().timestamp() % 86_400  # its day has just begun
        await east.start_database()
        await east.stop_database()
        await asyncio.sleep(5)  # until the status of the StatefulSet shows that
        await east.schedule(**spec)
        yield bucket, east


async def test_each_change_and_each_day_gets_one_backup(tmp_path):
    async with idle_site(tmp_path) as (bucket, east):

        async def backups_so_far():
            await east.backups(3)
            return east.status["lastBackup"]["sequence"]

        before, snapshots = east.status, bucket.snapshots()
        assert (await backups_so_far(), bucket.snapshots(), east.status["backups"]) == (1, snapshots, before["backups"])
        assert east.status["lastBackup"]["time"] > before["lastBackup"]["time"]
        (east.folder(east.claim()) / FILE).write_text("0\n1\n2\n3\n4\n5\n6\n")
        assert await backups_so_far() == 2
        await east.create(SECRETS, "password")
        assert await backups_so_far() == 3
        await east.client.patch(SECRETS, "password", {"data": {"key": "YQ=="}}, namespace=NAMESPACE)
        assert await backups_so_far() == 4
        east.clock_error += 86_400
        assert (await backups_so_far(), east.status["backupCount"]) == (5, 2)


@pytest.mark.parametrize("spec", [{"consistency": "Hooks"}, {"consistency": "Stopped"}], ids=str)
async def test_nothing_is_confirmed_with_hooks_or_stops(tmp_path, spec):
    async with idle_site(tmp_path, **spec) as (_, east):
        await east.backups(2)
        assert east.status["lastBackup"]["sequence"] == 3


@pytest.mark.parametrize(("fault", "reason"), [("is_down", "RepositoryUnavailable"), ("is_read_only", "Error")])
async def test_a_confirmation_needs_a_working_bucket(tmp_path, fault, reason):
    async with idle_site(tmp_path) as (bucket, east):
        await east.backups()
        last = east.status["lastBackup"]
        setattr(bucket, fault, True)
        await east.backups()
        assert (east.reason("Ready"), east.status["lastBackup"]) == (reason, last)
