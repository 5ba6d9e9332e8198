"""Runs a package manager on a host that has other users: it waits for them, and outlasts its own caller."""

import re
import shlex
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import NamedTuple

from cluster.maintenance.packages.model import Output, PackageError, Shell
from cluster.waiting import Wait

BUSY_SECONDS = 600.0
"""How long another package manager may run before the host is skipped."""
_UNIT = "hanse-packages.service"
RUNTIME = "/run/hanse-packages"
_FILES = f"{RUNTIME}/last"
LOG = f"{_FILES}.log"
_STATE = f"systemctl show --property=ActiveState --value {_UNIT}"
_LOCKS = (
    *("/var/lib/dpkg/lock-frontend", "/var/lib/dpkg/lock", "/var/lib/apt/lists/lock", "/var/cache/apt/archives/lock"),
    *("/var/lib/rpm/.rpm.lock", "/usr/lib/sysimage/rpm/.rpm.lock"),
)
# /proc/locks also has those of containers, whose files can have the same inode numbers.
_RUNNING = rf"""
case $({_STATE}) in active | activating | deactivating) echo "an earlier update ({_UNIT})"; exit;; esac
for lock in {" ".join(_LOCKS)}; do
    inode=$(stat -c %i "$lock" 2>/dev/null) || continue
    for pid in $(sed -n "s/^[0-9]*: POSIX .* WRITE \([0-9]*\) [^ ]*:$inode .*/\1/p" /proc/locks); do
        for file in /proc/"$pid"/fd/*; do
            if [ "$file" -ef "$lock" ]; then echo "$(cat /proc/"$pid"/comm) (process $pid)"; exit; fi
        done
    done
done
"""
# Before systemd 257, an inhibitor lock does not stop root's reboot. Since then, the reboot would fail after the drain.
_BUSY = rf"""
running_manager() ({_RUNNING})
running=$(running_manager); logind=org.freedesktop.login1
if [ -n "$running" ]; then echo "$running is changing its packages"
elif busctl get-property $logind /org/freedesktop/login1 $logind.Manager BlockInhibited | grep -q shutdown; then
    echo 'a program blocks the shutdown (see `systemd-inhibit --list`)'
fi
"""
# The command is in a file, because systemd would expand its `$`. The unit refuses to stop, because needrestart
# restarts each service that uses a library which the update has replaced.
_START = rf"""
set -e
mkdir -p {RUNTIME}; rm -f {_FILES}.exit
printf '%s >{LOG} 2>&1; echo $? >{_FILES}.exit\n' "$1" >{_FILES}.sh
systemd-run --quiet --collect --unit={_UNIT} --description='Update packages for Hanse' \
    --property=KillMode=process --property=RefuseManualStop=yes sh {_FILES}.sh
"""
# systemctl prints nothing while an update restarts systemd or D-Bus.
_AWAIT = rf"""
while case $({_STATE} 2>/dev/null) in inactive | failed) false;; esac; do sleep 0.5; done
tail -n 200 {LOG} >&2
exit "$(cat {_FILES}.exit 2>/dev/null || echo 137)"
"""
_LOCKED = re.compile(r"Could not get lock|lock was locked by another process|is locked by another process")
_ERROR = re.compile(r"^(E:|Error|dpkg: error|dpkg: dependency)")


class Tool(NamedTuple):
    """A package manager's commands. Each method returns the output, and raises PackageError about `what`."""

    advice: str

    async def read(self, shell: Shell, what: str, argv: Sequence[str], *, ok: Sequence[int] = (0,)) -> str:
        """Run a command that changes no package, and can be repeated."""
        return self._checked(what, await _when_unlocked(shell, partial(shell.run, argv)), ok)

    async def change(self, shell: Shell, what: str, argv: Sequence[str]) -> str:
        """Run a command as a service, so that it continues if the connection is lost or its caller is killed."""

        async def run() -> Output:
            started = await shell.run(["sh", "-c", _START, "sh", shlex.join(argv)], once=True)
            return started if started.exit_code else await shell.run(["sh", "-c", _AWAIT])

        await wait_until_idle(shell)
        return self._checked(what, await _when_unlocked(shell, run), (0,))

    def _checked(self, what: str, done: Output, ok: Sequence[int]) -> str:
        if done.exit_code in ok:
            return done.stdout
        lines = [line.strip() for line in done.stderr.splitlines() if line.strip()]
        errors = [line.rstrip(":") for line in lines if _ERROR.match(line)] or lines
        why = " / ".join(errors[-3:]) or f"exit code {done.exit_code}"
        raise PackageError(f"cannot {what}", why=why, next_step=self.advice)


async def running_manager(shell: Shell) -> str:
    """Return which package manager is at work on the host, or an empty string."""
    return (await shell.run(["sh", "-c", _RUNNING])).stdout.strip()


async def why_busy(shell: Shell) -> str:
    """Return which work on the host must end before a reboot, or an empty string."""
    return (await shell.run(["sh", "-c", _BUSY])).stdout.strip()


async def wait_until_idle(shell: Shell, report: Callable[[str], None] = lambda _: None) -> None:
    """Wait until no package manager is at work. Raises PackageError after BUSY_SECONDS."""
    if running := await running_manager(shell):
        report(f"waiting for {running}")
        if running := await Wait(BUSY_SECONDS, 2.0).last_obstacle(partial(running_manager, shell)):
            raise PackageError(
                "another package manager is still running",
                why=f"{running} has not ended within {BUSY_SECONDS / 60:g} minutes",
                next_step="Let it finish, or check whether it waits for an answer.",
            )


async def _when_unlocked(shell: Shell, run: Callable[[], Awaitable[Output]]) -> Output:
    """Repeat a command that another one was ahead of. apt's own option for this covers only one of its four locks."""
    wait = Wait(BUSY_SECONDS, 2.0)
    while (done := await run()).exit_code and _LOCKED.search(done.stderr) and await wait.pause():
        await wait_until_idle(shell)
    return done
