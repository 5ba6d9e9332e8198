"""The next step of a maintenance window. Pure."""

from collections.abc import Mapping
from dataclasses import dataclass

from msgspec.structs import replace

from cluster.maintenance.drain import DRAIN_SECONDS, REBOOT_SECONDS
from cluster.maintenance.records import Phase, Progress, Report, Turn
from cluster.maintenance.window import Window

INSTALL_SECONDS = 1800.0
READY_SECONDS = 600.0
"""How long hosts and applications may take to become ready after a change."""
STABLE_SECONDS = 30.0
"""How long they must then stay ready. Right after a reboot, the API still has the status from before it."""
_MAX_LEFT_UNDONE = 10


@dataclass(frozen=True, kw_only=True)
class Observed:
    """Each text says what is wrong, and is empty if nothing is."""

    window: Window
    is_open: bool
    reports: Mapping[str, Report | None]
    """Has every host. The value is None without a recent report."""
    host_fault: str
    application_fault: str
    refusal: str
    """Why the federation does not allow a reboot."""
    eviction_obstacle: str
    """During a drain, which Pod is left."""
    seconds_in_phase: float
    seconds_healthy: float

    @property
    def fault(self) -> str:
        return self.host_fault or self.application_fault

    @property
    def other_work(self) -> str:
        locked = (name for name, report in self.reports.items() if report and report.is_locked)
        return next((f"another operation is changing {name}" for name in locked), "")


@dataclass(frozen=True)
class Stop:
    """An update may have broken something, so no other host gets it until a person has looked."""

    host: str
    why: str


def reboot_limit(window: Window) -> float:
    return max(REBOOT_SECONDS, 2 * window.reboot_seconds)


def advance(progress: Progress, seen: Observed, new_id: str) -> Progress | Stop:
    """Return the progress of an active window after one step. `new_id` is for a turn that begins."""
    if (turn := progress.turn) is None:
        return _between_turns(progress, seen, new_id)
    if turn.phase is Phase.INSTALLING:
        return _installing(progress, turn, seen)
    if turn.phase is Phase.REBOOTING:
        return _rebooting(progress, turn, seen)
    if turn.phase is Phase.VERIFYING:
        return _verifying(progress, turn, seen)
    if not seen.is_open:
        return replace(progress, turn=None)
    if turn.phase is Phase.ASKING:
        return replace(progress, waiting=seen.refusal) if seen.refusal else _enter(progress, turn, Phase.CHECKING)
    return _before_reboot(progress, turn, seen)


def _between_turns(progress: Progress, seen: Observed, new_id: str) -> Progress:
    # Workers go first, so that an update which breaks the boot leaves a control plane that can report it.
    last = {name for name, report in seen.reports.items() if report and report.is_control_plane}
    left = sorted(seen.reports.keys() - set(progress.done), key=lambda name: (name in last, name))
    if progress.done and not left:
        return finish(progress)
    if not seen.is_open:
        why = f": {progress.waiting}" if progress.waiting else ""
        return finish(progress, f"The window closed with {len(left)} of {len(seen.reports)} hosts left{why}.")
    if (obstacle := seen.fault or seen.other_work) or not left:
        return replace(progress, waiting=obstacle)
    return replace(progress, turn=Turn(new_id, left[0]), waiting="")


def _installing(progress: Progress, turn: Turn, seen: Observed) -> Progress | Stop:
    report = seen.reports.get(turn.host)
    if turn.host not in seen.reports or (report and report.is_locked):
        return replace(progress, turn=None)
    if report is None or report.installed_for != turn.id:
        is_late = seen.seconds_in_phase > INSTALL_SECONDS
        return Stop(turn.host, f"{turn.host} has not finished installing its updates") if is_late else progress
    if report.error:
        return finish(progress, f"The window ended at {turn.host}: {report.error}")
    if report.needs_reboot:
        return _enter(replace(progress, request=progress.request or turn.id), turn, Phase.ASKING)
    return _enter(progress, turn, Phase.VERIFYING) if report.packages else _end_turn(progress, turn)


def _before_reboot(progress: Progress, turn: Turn, seen: Observed) -> Progress | Stop:
    if turn.host not in seen.reports or seen.other_work or seen.refusal:
        return replace(progress, turn=None)  # the turn begins again later
    if turn.phase is Phase.CHECKING and seen.fault:
        return _verifying(progress, turn, seen)
    # Applications do not count during the drain: a Pod with a local volume is not ready until its node is back.
    report, obstacle = seen.reports[turn.host], seen.host_fault or seen.eviction_obstacle
    if report and not obstacle:
        following = Phase.DRAINING if turn.phase is Phase.CHECKING else Phase.REBOOTING
        return _enter(progress, replace(turn, boot_id=report.boot_id), following)
    if seen.seconds_in_phase > DRAIN_SECONDS:
        return _end_turn(progress, turn, f"{turn.host} was not rebooted: {obstacle.rstrip('.')}.")
    return replace(progress, waiting=obstacle)


def _rebooting(progress: Progress, turn: Turn, seen: Observed) -> Progress | Stop:
    report, limit = seen.reports.get(turn.host), reboot_limit(seen.window)
    if report and report.boot_id != turn.boot_id:
        return _enter(progress, turn, Phase.VERIFYING)
    if seen.seconds_in_phase <= limit:
        return progress
    if report:
        return Stop(turn.host, f"{turn.host} has not rebooted: {report.error or report.fault or 'see its journal'}")
    return Stop(turn.host, f"{turn.host} is not back {limit / 60:.0f} minutes after its reboot. Check its console")


def _verifying(progress: Progress, turn: Turn, seen: Observed) -> Progress | Stop:
    if seen.fault and seen.seconds_in_phase > READY_SECONDS:
        return Stop(turn.host, f"after the update of {turn.host}, {seen.fault}")
    if seen.fault or min(seen.seconds_healthy, seen.seconds_in_phase) < STABLE_SECONDS:
        return replace(progress, waiting=seen.fault)
    return _end_turn(progress, turn)


def _enter(progress: Progress, turn: Turn, phase: Phase) -> Progress:
    return replace(progress, turn=replace(turn, phase=phase), waiting="")


def _end_turn(progress: Progress, turn: Turn, *undone: str) -> Progress:
    left_undone = (*progress.left_undone, *undone)[:_MAX_LEFT_UNDONE]
    return replace(progress, turn=None, done=(*progress.done, turn.host), waiting="", left_undone=left_undone)


def halt(progress: Progress) -> Progress:
    """
    Return the progress of a window that is paused, or has stopped at a failure.

    After a failure it keeps its request to the federation, so that no other member reboots with the same update.
    """
    return replace(progress, turn=None, waiting="", request=progress.request if progress.failed_host else "")


def finish(progress: Progress, *undone: str) -> Progress:
    """End the window's work, and withdraw its request to the federation."""
    return Progress(progress.opened_at, done=progress.done, left_undone=(*progress.left_undone, *undone))
