"""Updates the packages of one host, for `provision os-update` and the window, and judges the state that this leaves."""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field, replace

import msgspec

from cluster.maintenance.decoding import decode
from cluster.maintenance.packages.commands import LOG, RUNTIME, running_manager, wait_until_idle, why_busy
from cluster.maintenance.packages.kernels import kernels_in, passed_over
from cluster.maintenance.packages.model import (
    REQUESTED,
    Installed,
    MissingFix,
    Package,
    PackageError,
    PackageManager,
    Shell,
    Updates,
)
from cluster.maintenance.packages.space import require_space
from cluster.wording import pluralize

_STATE = "/var/lib/hanse"
PATCHED = f"{_STATE}/patched"
"""Has the time at which Hanse last left the host without a missing security fix."""
REMAINING = f"{_STATE}/remaining-updates"
"""Has what the last update left, as a Remaining."""
UPDATING = f"{_STATE}/updating"
"""Exists from the first change until the package database has been seen consistent. It outlasts a power cut."""
REBOOT_DUE = f"{RUNTIME}/reboot-due"
"""Has why an update requires a reboot. Only a reboot removes it, whatever happens to the clock."""
_WRITE = 'mkdir -p "${1%/*}" && printf "%s\\n" "$2" > "$1.new" && sync "$1.new" && mv "$1.new" "$1" && sync "${1%/*}"'
_MAX_RECORDED = 200


class Remaining(msgspec.Struct, frozen=True, rename="camel"):
    missing_fixes: tuple[MissingFix, ...] = ()
    other_updates: int = 0


@dataclass(frozen=True, slots=True)
class Pending:
    """What an update would do."""

    unfinished: tuple[str, ...] = ()
    """The packages that an interrupted installation has left. The others are listed only when these are finished."""
    is_unchecked: bool = False
    """Whether an earlier update was interrupted before it had checked its result."""
    old_kernels: tuple[Package, ...] = ()
    updates: Updates = field(default_factory=Updates)

    @property
    def changes(self) -> tuple[Package, ...]:
        return (*self.old_kernels, *self.updates.packages)

    @property
    def has_work(self) -> bool:
        return bool(self.unfinished or self.is_unchecked or self.changes)


@dataclass(frozen=True, slots=True)
class Outcome:
    changed: int = 0
    """How many packages have changed. It is at least 1 if an interrupted update may have changed any."""
    missing_fixes: tuple[MissingFix, ...] = ()
    needs_reboot: bool = False
    error: PackageError | None = None
    is_damaged: bool = False
    """Whether the error came after a change, so that the same update could break the next host."""


@dataclass(frozen=True, slots=True)
class PatchState:
    patched: str
    unfinished: tuple[str, ...]
    remaining: Remaining
    reboot_due: str


class HostPackages:
    """All methods except `update` raise PackageError."""

    def __init__(self, shell: Shell, manager: PackageManager, report: Callable[[str], None] = lambda _: None) -> None:
        self._shell, self._manager, self._report = shell, manager, report

    async def find_pending(self, *, only_security: bool = False, refresh: bool = True, dry: bool = False) -> Pending:
        """Wait for other package managers, and return what `update` would do. Only the package indexes change."""
        shell, manager = self._shell, self._manager
        await wait_until_idle(shell, self._report)
        is_unchecked = bool(await self._read(UPDATING))
        if unfinished := (await manager.read_installed(shell)).unfinished:
            return Pending(unfinished, is_unchecked)
        updates = await manager.list_updates(shell, only_security=only_security, refresh=refresh, dry=dry)
        return Pending((), is_unchecked, await manager.list_old_kernels(shell), updates)

    async def update(self, *, only_security: bool = False, approved: Collection[Package] | None = None) -> Outcome:
        """
        Finish an interrupted installation, remove old kernels, and install the updates.

        `approved` limits it to these changes of an earlier `find_pending`, whose indexes it uses.
        """
        shell, manager = self._shell, self._manager
        try:
            await wait_until_idle(shell, self._report)
            before, was_updating = await manager.read_installed(shell), bool(await self._read(UPDATING))
        except PackageError as error:
            return Outcome(error=error, is_damaged=bool(await self._read(UPDATING)))
        try:
            if before.unfinished:
                self._report(f"finishing the interrupted installation of {', '.join(before.unfinished)}")
                await manager.finish_interrupted(shell)
            await self._make_changes(await self._changes(only_security, approved))
            outcome = await self._check_result(only_security)
        except PackageError as error:
            outcome = Outcome(error=error)
        try:
            after = await manager.read_installed(shell)
        except PackageError as error:
            return Outcome(error=outcome.error or error, is_damaged=True)
        installed = len(after.versions - before.versions)
        # A package that someone else has left broken says nothing about the updates.
        is_own = bool(await self._read(UPDATING))
        is_damaged = outcome.error is not None and is_own and bool(after.unfinished or installed)
        if not after.unfinished:
            await shell.run(["rm", "-f", UPDATING])
        has_resumed = was_updating or before.unfinished != after.unfinished
        # A bool passes for an int here, but is `true` in a report, which the controller then cannot decode.
        return replace(outcome, changed=max(installed, int(has_resumed)), is_damaged=is_damaged)

    async def _changes(self, only_security: bool, approved: Collection[Package] | None) -> Sequence[Package]:
        """Of approved changes, leave out those that someone else has made since, or that are no longer safe."""
        if approved is None:
            pending = await self.find_pending(only_security=only_security)
            self._require_finished(pending.unfinished)
            return pending.changes
        installed = await self._manager.read_installed(self._shell)
        self._require_finished(installed.unfinished)
        removes = any(not package.after for package in approved)
        old_kernels = await self._manager.list_old_kernels(self._shell) if removes else ()
        return [
            package for package in approved if (installed.lacks(package) if package.after else package in old_kernels)
        ]

    async def _make_changes(self, changes: Sequence[Package]) -> None:
        """Old kernels go first, because that makes room for the new one."""
        old_kernels = [package for package in changes if not package.after]
        packages = [package for package in changes if package.after]
        if old_kernels:
            self._report(f"removing {', '.join(package.name for package in old_kernels)}")
            await self._change(old_kernels)
        if any(package.before for package in packages):
            await require_space(self._shell, packages, await self._manager.download(self._shell, packages))
            self._report(f"installing {', '.join(f'{package.name} {package.after}' for package in packages)}")
            await self._change(packages)

    async def _change(self, packages: Sequence[Package]) -> None:
        await self._write(UPDATING, pluralize(len(packages), "package"))
        await self._manager.change(self._shell, packages)
        await wait_until_idle(self._shell, self._report)
        installed = await self._manager.read_installed(self._shell)
        self._require_finished(installed.unfinished)
        if missing := [package.name for package in packages if package.before and installed.lacks(package)]:
            raise PackageError(
                "the package manager has reported success, but has not made all changes",
                why=f"it has left {', '.join(missing)}",
                next_step=f"Read {LOG} on the host.",
            )

    def _require_finished(self, unfinished: Sequence[str]) -> None:
        if unfinished:
            why = f"that of {', '.join(unfinished)} is incomplete"
            raise PackageError("cannot finish an installation", why=why, next_step=self._manager.ADVICE)

    async def _check_result(self, only_security: bool) -> Outcome:
        updates = await self._manager.list_updates(self._shell, only_security=only_security, refresh=False)
        if (why := await self.reboot_due()) not in ("", REQUESTED):
            await self._write(REBOOT_DUE, why)
        return Outcome(missing_fixes=await self.record(updates), needs_reboot=bool(why))

    async def record(self, updates: Updates) -> tuple[MissingFix, ...]:
        """Store for the status which updates remain, and return the security fixes among them."""
        late = (package for package in updates.packages if package.name in updates.fixes)
        missing = (
            *updates.missing_fixes,
            *(MissingFix(package.name, package.before, "the update did not include it") for package in late),
        )
        await self._write(REMAINING, msgspec.json.encode(Remaining(missing[:_MAX_RECORDED], updates.others)).decode())
        missing += await self._unused_kernel(await self._manager.read_installed(self._shell))
        if not missing:
            await self._write(PATCHED, (await self._shell.run(["date", "-u", "+%FT%TZ"])).stdout.strip())
        return missing

    async def read_state(self) -> PatchState:
        """Compare the host's packages with what the last update left. It waits for nothing, and changes nothing."""
        installed = await self._manager.read_installed(self._shell)
        remaining = decode(await self._read(REMAINING), Remaining) or Remaining()
        missing = tuple(fix for fix in remaining.missing_fixes if (fix.package, fix.version) in installed.versions)
        missing += await self._unused_kernel(installed)
        unfinished = () if installed.unfinished and await running_manager(self._shell) else installed.unfinished
        return PatchState(
            await self._read(PATCHED), unfinished, Remaining(missing, remaining.other_updates), await self.reboot_due()
        )

    async def _unused_kernel(self, installed: Installed) -> tuple[MissingFix, ...]:
        """Return the newest kernel if it was there at the last boot, and the boot loader chose an older one."""
        if len(kernels := kernels_in(installed)) < 2 or await self.reboot_due():
            return ()
        return passed_over(kernels, (await self._shell.run(["uname", "-r"])).stdout.strip())

    async def reboot_due(self) -> str:
        """Return why the host must reboot, or an empty string."""
        return await self._read(REBOOT_DUE) or await self._manager.reboot_due(self._shell)

    async def why_no_reboot(self) -> str:
        """Return why a reboot now could leave the host unable to boot or interrupt its work, or an empty string."""
        if why := await why_busy(self._shell):
            return why
        unfinished = (await self._manager.read_installed(self._shell)).unfinished
        return f"the installation of {', '.join(unfinished)} is incomplete" if unfinished else ""

    async def _read(self, path: str) -> str:
        return (await self._shell.run(["cat", path])).stdout.strip()

    async def _write(self, path: str, text: str) -> None:
        done = await self._shell.run(["sh", "-c", _WRITE, "sh", path, text])
        if done.exit_code:
            raise PackageError(f"cannot write {path}", why=done.stderr.strip(), next_step="Check the host's disk.")
