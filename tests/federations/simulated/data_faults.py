"""The faults of all random data histories. Each ends by itself after a while, and none waits for its end."""

import asyncio
import contextlib
import random
import shutil
import tempfile
from collections.abc import Callable, Coroutine, Iterator
from pathlib import Path

from cluster.backups.errors import BackupError
from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import ApiError
from federation.errors import FederateError
from federation.membership.join import JoinError
from federation.membership.leave import LeaveError
from federation.membership.member_clients import MemberError
from federation.migration.promote import Refused
from tests.federations.simulated.data_history import (
    DataHistory,
)
from tests.federations.simulated.data_properties import Story
from tests.federations.simulated.data_sites import Site
from tests.federations.simulated.moved_database import Killed

REFUSALS = (ApiError, BackupError, FederateError, JoinError, LeaveError, MemberError, Refused, Killed)
"""The errors that commands show to their users."""
LASTING = "lasting"
"""In place of a fault's seconds: it does not end."""


class Faults:
    """An event takes its choices as arguments from a script, or else draws them."""

    def __init__(self, history: DataHistory, properties: Story, chance: random.Random) -> None:
        self._history, self._properties, self._chance = history, properties, chance
        self._stack, self._sites, self._bucket = history.stack, history.sites, history.bucket
        self._clients: dict[str, ApiClient] = history.commands.members
        self._tell = properties.tell
        self._commands: list[asyncio.Task] = []
        self._faults: list[asyncio.Task] = []
        self._is_calm = asyncio.Event()
        self._outages: list[tuple[Site, str]] = []
        self._has_federation = True

    async def stop(self) -> None:
        for task in (*self._commands, *self._faults):
            task.cancel()
        for result in await asyncio.gather(*self._commands, *self._faults, return_exceptions=True):
            if isinstance(result, Exception):
                raise result

    def _site(self, name: str) -> Site:
        """The site with the data is the most interesting, and then the one that is getting it."""
        target = (self._history.data.get("restore") or {}).get("cluster") or self._chance.choice(list(self._sites))
        return self._sites[name or self._chance.choice([*[self._properties.owner] * 3, target])]

    def _reachable(self) -> list[str]:
        return [name for name, site in self._sites.items() if site.has_power and site.has_api and site.is_connected]

    def _run(self, title: str, command: Coroutine) -> asyncio.Task:
        """Run a command in another terminal."""

        async def run() -> None:
            self._tell(f"$ {title}")
            try:
                await command
            except REFUSALS as error:
                self._tell(f"  `{title}` failed: {getattr(error, 'why', '') or repr(error)}")

        self._commands.append(task := asyncio.create_task(run()))
        return task

    def _for_a_while(self, title: str, seconds: str, end: Callable[[], Coroutine | None]) -> None:
        if seconds == LASTING:
            self._tell(f"* {title} for good")
            return
        duration = int(seconds) if seconds else self._chance.choice((4, 15, 30, 60, 90))
        self._tell(f"* {title} for {duration} s")

        async def wait() -> None:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(duration):
                    await self._is_calm.wait()
            self._tell(f"* end of {title}")
            if ending := end():
                await ending

        self._faults.append(asyncio.create_task(wait()))

    async def _outage(self, site: Site, seconds: str, *parts: str) -> None:
        def end() -> Coroutine:
            for part in parts:
                self._outages.remove((site, part))
            return self._apply_outages(site)

        self._outages += [(site, part) for part in parts]
        self._for_a_while(f"{site.name} without {' and '.join(parts)}", seconds, end)
        await self._apply_outages(site)

    async def _apply_outages(self, site: Site) -> None:
        failed = {part for other, part in self._outages if other is site}
        (self._bucket.cut_off_nodes.add if "bucket" in failed else self._bucket.cut_off_nodes.discard)(site.name)
        await site.change(**{part: part not in failed for part in ("power", "api", "link")})

    async def wait(self, seconds: str) -> None:
        await asyncio.sleep(float(seconds))

    async def partition(self, name: str = "", seconds: str = "", bucket: str = "") -> None:
        with_bucket = (bucket or self._chance.choice(("bucket", "no"))) == "bucket"
        await self._outage(self._site(name), seconds, "link", *["bucket"] * with_bucket)

    async def api_outage(self, name: str = "", seconds: str = "") -> None:
        await self._outage(self._site(name), seconds, "api")

    async def power_loss(self, name: str = "", seconds: str = "") -> None:
        await self._outage(self._site(name), seconds, "power")

    async def full_disk(self, seconds: str = "") -> None:
        name = self._standby()
        self._bucket.full_nodes.add(name)
        self._for_a_while(f"a full disk in {name}", seconds, lambda: self._bucket.full_nodes.discard(name))

    async def standby_outage(self, seconds: str = "") -> None:
        await self._outage(self._sites[self._standby()], seconds, self._chance.choice(("power", "link")))

    def _standby(self) -> str:
        return (self._properties.status.get("standby") or {}).get("cluster") or "west"

    async def crash(self, program: str = "") -> None:
        site, program = self._site(""), program or self._chance.choice(("controller", "kubelet", "federation"))
        self._tell(f"* the {program} crashes" + f" in {site.name}" * (program != "federation"))
        if program != "federation":
            await site.restart(program)
        elif self._has_federation:
            await self._history.restart()

    async def federation_outage(self, seconds: str = "") -> None:
        async def end() -> None:
            await self._stack.start_manager()
            self._has_federation = True

        if self._has_federation:
            self._has_federation = False
            await self._stack.stop_manager()
            self._for_a_while("an outage of the federation", seconds, end)


@contextlib.contextmanager
def memory_folder() -> Iterator[Path]:
    """On a tmpfs, backups do not depend on the real time, which decides the files that they read again."""
    folder = tempfile.mkdtemp(dir="/dev/shm" if Path("/dev/shm").is_dir() else None)
    try:
        yield Path(folder)
    finally:
        shutil.rmtree(folder)
