"""Starts previews in a site of backup_sites.py, and reads the status of its Drill."""

import asyncio
import datetime as dt

from cluster.data.backups.backup import BackupRequest, back_up
from cluster.data.backups.isolation.objects import namespace_name, preview_name
from cluster.data.drills.preview import start_preview
from cluster.data.kinds import DRILLS
from tests.federations.simulated.backup_sites import DECLARED, REPOSITORY
from tests.federations.simulated.data_sites import NAME, NAMESPACE

TEMPORARY = namespace_name(NAMESPACE)
PREVIEW, HOUR = preview_name(NAMESPACE), dt.timedelta(hours=1)
CHECKED = {"schedule": "@every 1h", "check": {"image": "check"}}


def status(site):
    return (site.member.get(DRILLS, NAME, NAMESPACE) or {}).get("status") or {}


async def preview(site, keep=HOUR, seconds=60, show=None, **point):
    spec = {"backupSchedule": NAME, "repository": DECLARED, "timeoutSeconds": seconds}
    show = show or (lambda _: asyncio.sleep(0))
    return await start_preview(site.client, NAMESPACE, spec, REPOSITORY, keep=keep, report=print, show=show, **point)


async def take_backup(site):
    return (await back_up(site.client, BackupRequest(namespace=NAMESPACE, repository=REPOSITORY), print)).backup.name
