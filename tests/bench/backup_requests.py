"""The requests and bytes of a scheduled backup, with restic and MinIO. They do not depend on the machine's load."""

import os
import tempfile
from pathlib import Path
from unittest import mock

from cluster.data.copies.restic.cache import ResticCache
from cluster.data.kinds import SCHEDULES
from cluster.machinery.memo import all_memos
from tests.bench.figures import Figures
from tests.fakes import virtual_time
from tests.real_schedules import MORNING, Store, counted_store, let_files_settle, scheduled_site

KEPT = 50
"""About as many backups as `federate protect` keeps after six months."""
FILES, FILE_BYTES, CHANGE_BYTES = 1000, 10_000, 1_000_000


def measure(figures: Figures) -> None:
    # Backups trust timestamps only on a disk, and /tmp can be in memory.
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder, counted_store(Path(folder)) as store:
        virtual_time.run(_measure(figures, store), MORNING)


async def _measure(figures: Figures, store: Store) -> None:
    async def count(name, work):
        store.take_requests()
        store.proxy.body_bytes.clear()
        await work
        assert (site.reason("Ready"), site.reason("RepositoryIntact")) == ("Completed", "Checked"), site.status
        requests = store.take_requests()
        for kind in ("writes", "lists", "reads", "deletions"):
            figures.add(f"{name}: {kind}", sum(requests[key] for key in requests if key[0] == kind), "requests")
        for direction, size in store.proxy.body_bytes.items():
            figures.add(f"{name}: {direction}", size / 1000, "kB")

    async def back_up_a_change():
        (folder / "0/table").write_bytes(os.urandom(CHANGE_BYTES))
        let_files_settle()
        await site.backups()

    async with scheduled_site(store, retention={"last": KEPT}) as site:
        folder = site.folder(site.claim())
        for number in range(FILES):
            (folder / str(number % 10)).mkdir(exist_ok=True)
            (folder / f"{number % 10}/{number}").write_bytes(os.urandom(FILE_BYTES))
        site.is_idle = False
        await site.backups(KEPT)
        site.is_idle = True
        await back_up_a_change()
        for kind in ("snapshots", "index"):
            figures.add(f"repository: {kind}", len(store.restic("list", kind).split()), "files")
        figures.add("cache", sum(memo.size for memo in all_memos() if memo.name == "restic_caches") / 1000, "kB")
        await count("backup", back_up_a_change())
        await count("confirmation", site.backups())
        with mock.patch.object(ResticCache, "copy_to"):
            await count("backup without the cache", back_up_a_change())
        await site.edit(SCHEDULES, schedule="@yearly")
        pruned, site.clock_error = site.status["lastPruneTime"], 86_400
        await count("daily check and pruning", site.until(lambda: site.status["lastPruneTime"] != pruned))
