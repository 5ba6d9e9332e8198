"""The next step of a maintenance window. Pure."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from msgspec.structs import replace

from cluster.maintenance.drain_rules import DRAIN_SECONDS, Losses
from cluster.maintenance.health import READY_SECONDS, REBOOT_SECONDS, STABLE_SECONDS
from cluster.maintenance.records import Phase, Progress, Report, Turn
from cluster.maintenance.window import Window

INSTALL_SECONDS = 1800.0
JOB_SECONDS = 900.0
"""How long a drain waits for running Jobs, unless that is more than half of what is left of the window."""
_MAX_LISTED = 50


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
    seconds_in_phase: float
    seconds_healthy: float
    seconds_obstructed: float
    """How long `reboot_obstacle` has been set."""
    reboot_obstacle: str
    """The host fault, or what the packages of the turn's host wait for."""
    is_confirmed: bool = False
    is_confirmation_late: bool = False
    """Whether the federation knows that the host is about to be interrupted, and whether it has taken too long."""
    awaited_replica: str = ""
    """It delays the next turn. It is no fault of an update, because a first copy can take hours."""
    drain_obstacle: str = ""
    is_drain_overdue: bool = False
    losses: Losses = field(default_factory=Losses)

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
    progress = replace(
        progress,
        ended_jobs=tuple(sorted({*progress.ended_jobs, *seen.losses.jobs}))[:_MAX_LISTED],
        ended_pods=tuple(sorted({*progress.ended_pods, *seen.losses.pods}))[:_MAX_LISTED],
    )
    if (turn := progress.turn) is None:
        return _between_turns(progress, seen, new_id)
    if turn.phase is Phase.INSTALLING:
        return _installing(progress, turn, seen)
    if turn.phase is Phase.REBOOTING:
        return _rebooting(progress, turn, seen)
    if turn.phase is Phase.VERIFYING:
        return _verifying(progress, turn, seen)
    if (report := seen.reports.get(turn.host)) and turn.boot_id not in ("", report.boot_id):
        return _enter(progress, turn, Phase.VERIFYING)  # it has booted since its update, as after a power cut
    if not seen.is_open:
        return replace(progress, turn=None)
    if turn.phase is Phase.ASKING:
        return replace(progress, waiting=seen.refusal) if seen.refusal else _enter(progress, turn, Phase.CHECKING)
    return _before_reboot(progress, turn, seen)


def _between_turns(progress: Progress, seen: Observed, new_id: str) -> Progress:
    left = _hosts_left(progress, seen.reports)
    if progress.done and not left:
        remaining = {host: fixes for host, fixes in progress.missing_fixes.items() if host in seen.reports}
        return finish(replace(progress, missing_fixes=remaining, overdue=()))
    if not seen.is_open:
        why = f": {progress.waiting}" if progress.waiting else ""
        progress = replace(progress, overdue=tuple(left))
        return finish(progress, f"The window closed with {len(left)} of {len(seen.reports)} hosts left{why}.")
    if (obstacle := seen.fault or seen.other_work or seen.awaited_replica) or not left:
        return replace(progress, waiting=obstacle)
    return replace(progress, turn=Turn(new_id, left[0]), waiting="")


def _hosts_left(progress: Progress, reports: Mapping[str, Report | None]) -> list[str]:
    """
    Return the hosts in the order of their turns. Those that the last window did not reach go before the others.

    Otherwise workers go before masters. A worker always begins, so that an update which breaks the boot leaves a
    control plane that can report it.
    """
    masters = {name for name, report in reports.items() if report and report.is_control_plane}
    places = {name: place for place, name in enumerate(progress.overdue)}
    left = sorted(
        reports.keys() - set(progress.done), key=lambda name: (places.get(name, len(places)), name in masters, name)
    )
    first = "" if progress.done else next((name for name in left if name not in masters), "")
    return sorted(left, key=lambda name: name != first)


def _installing(progress: Progress, turn: Turn, seen: Observed) -> Progress | Stop:
    report = seen.reports.get(turn.host)
    if turn.host not in seen.reports or (report and report.is_locked):
        return replace(progress, turn=None)
    if report is None or report.installed_for != turn.id:
        is_late = seen.seconds_in_phase > INSTALL_SECONDS
        return Stop(turn.host, f"{turn.host} has not finished installing its updates") if is_late else progress
    if report.error and not report.is_skipped:
        return Stop(turn.host, f"the update of {turn.host} has failed: {report.error}")
    if report.error:
        progress = _left_undone(progress, f"{turn.host} was skipped: {report.error}")
    else:
        progress = with_missing_fixes(progress, {turn.host: report.missing_fixes})
    if report.needs_reboot and not report.error:
        progress = replace(progress, request=progress.request or turn.id)
        return _enter(progress, replace(turn, boot_id=report.boot_id), Phase.ASKING)
    return _enter(progress, turn, Phase.VERIFYING) if report.packages else _end_turn(progress, turn)


def _before_reboot(progress: Progress, turn: Turn, seen: Observed) -> Progress | Stop:
    if turn.host not in seen.reports or seen.other_work or seen.refusal:
        return replace(progress, turn=None)  # the turn begins again later
    if turn.phase is Phase.CHECKING and seen.fault:
        return _verifying(progress, turn, seen)
    # Applications do not count during the drain: a Pod with a local volume is not ready until its node is back.
    if seen.is_confirmation_late:
        return finish(progress, f"The federation did not confirm the announced reboot of {turn.host}.")
    report, obstacle = seen.reports[turn.host], seen.reboot_obstacle or seen.drain_obstacle
    if report and seen.is_confirmed and not obstacle:
        following = Phase.DRAINING if turn.phase is Phase.CHECKING else Phase.REBOOTING
        return _enter(progress, replace(turn, boot_id=report.boot_id), following)
    if obstacle and (seen.is_drain_overdue or seen.seconds_obstructed > DRAIN_SECONDS):
        return _end_turn(_left_undone(progress, f"{turn.host} was not rebooted: {obstacle.rstrip('.')}."), turn)
    return replace(progress, waiting=obstacle or progress.waiting)


def _rebooting(progress: Progress, turn: Turn, seen: Observed) -> Progress | Stop:
    report, limit = seen.reports.get(turn.host), reboot_limit(seen.window)
    if report and report.boot_id != turn.boot_id:
        return _enter(progress, turn, Phase.VERIFYING)
    if seen.seconds_in_phase <= limit:
        return progress
    if report:
        why = report.error or report.fault or report.reboot_obstacle or "see its journal"
        return Stop(turn.host, f"{turn.host} has not rebooted: {why}")
    return Stop(turn.host, f"{turn.host} is not back {limit / 60:.0f} minutes after its reboot. Check its console")


def _verifying(progress: Progress, turn: Turn, seen: Observed) -> Progress | Stop:
    if seen.fault and seen.seconds_in_phase > READY_SECONDS:
        return Stop(turn.host, f"after the update of {turn.host}, {seen.fault}")
    if seen.fault or min(seen.seconds_healthy, seen.seconds_in_phase) < STABLE_SECONDS:
        return replace(progress, waiting=seen.fault)
    return _end_turn(progress, turn)


def _enter(progress: Progress, turn: Turn, phase: Phase) -> Progress:
    return replace(progress, turn=replace(turn, phase=phase), waiting="")


def _end_turn(progress: Progress, turn: Turn) -> Progress:
    return replace(progress, turn=None, done=(*progress.done, turn.host), waiting="")


def _left_undone(progress: Progress, sentence: str) -> Progress:
    return replace(progress, left_undone=tuple(dict.fromkeys((*progress.left_undone, sentence)))[:_MAX_LISTED])


def with_missing_fixes(progress: Progress, by_host: Mapping[str, str]) -> Progress:
    """Replace what is known of these hosts. An empty text means that the host has all fixes."""
    known = [(host, fixes) for host, fixes in {**progress.missing_fixes, **by_host}.items() if fixes]
    return replace(progress, missing_fixes=dict(known[:_MAX_LISTED]))


def begin(previous: Progress, opened_at: str) -> Progress:
    return Progress(opened_at, is_active=True, missing_fixes=previous.missing_fixes, overdue=previous.overdue)


def halt(progress: Progress) -> Progress:
    """
    Return the progress of a window that is paused, or has stopped at a failure.

    After a failure it keeps its request to the federation, so that no other member reboots with the same update.
    """
    return replace(progress, turn=None, waiting="", request=progress.request if progress.failed_host else "")


def finish(progress: Progress, *undone: str) -> Progress:
    """End the window's work, and withdraw its request to the federation."""
    left_undone = (*progress.left_undone, *undone)
    return replace(progress, is_active=False, turn=None, request="", waiting="", left_undone=left_undone)
