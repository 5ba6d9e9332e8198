"""What the controller and the hosts tell each other during a maintenance window. Pure."""

import hashlib
import textwrap
from collections.abc import Mapping, Sequence
from enum import StrEnum
from typing import Annotated

import msgspec

from cluster.machinery.objects import Object, annotations_of
from cluster.maintenance.decoding import decode, text_in
from cluster.maintenance.permission import NAME, NAMESPACE, STOPPED, Request
from cluster.maintenance.window import Window
from cluster.problems import Problem, Severity
from cluster.wording import printable

WINDOW, PROGRESS, RELAYED = "window", "progress", "relayed"
"""
Keys of the ConfigMap. `provision` writes the Window, the controller writes the Progress, and the masters write the
Report of each host that has no Node, by name.
"""
REPORT = "hanse.io/maintenance-report"
"""Annotation of a Node: its host's Report. A host can write only its own Node."""
MAX_AGE = 120.0
"""Seconds by which the time of a report may differ from the reader's, so that a wrong clock starts nothing."""
MAX_TEXT, MAX_FIXES_TEXT = 400, 2000
STOPPED_REASON, INCOMPLETE_REASON = "MaintenanceStopped", "MaintenanceIncomplete"
FIXES_REASON, JOBS_REASON, PODS_REASON = "SecurityFixesMissing", "JobsInterrupted", "PodsEnded"
RESUME = f"kubectl -n {NAMESPACE} annotate configmap {NAME} {STOPPED}-"

_Text = Annotated[str, msgspec.Meta(max_length=MAX_TEXT)]


class Phase(StrEnum):
    INSTALLING = "Installing"
    ASKING = "Asking"
    """The host needs a reboot, which the federation must allow."""
    CHECKING = "Checking"
    DRAINING = "Draining"
    REBOOTING = "Rebooting"
    VERIFYING = "Verifying"


class Turn(msgspec.Struct, frozen=True, rename="camel"):
    """The maintenance of one host."""

    id: str
    host: str
    phase: Phase = Phase.INSTALLING
    boot_id: str = ""
    """The boot that the host must end, so that it reboots only once."""


class Progress(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """The work of the current or the last window."""

    opened_at: str = ""
    is_active: bool = False
    done: tuple[str, ...] = ()
    """The hosts that have had their turn."""
    turn: Turn | None = None
    request: str = ""
    """The ID of the request to the federation, once a host needs a reboot."""
    waiting: str = ""
    """What prevents the next step."""
    left_undone: tuple[str, ...] = ()
    """A sentence for each thing that the next window must try again."""
    failed_host: str = ""
    """The host whose update has stopped the window. Empty if a person has paused it."""
    missing_fixes: Mapping[str, str] = {}
    """The security fixes that each host lacked after its last update, also if that was in an earlier window."""
    ended_jobs: tuple[str, ...] = ()
    """NAMESPACE/NAME of each Job that a drain has interrupted."""
    ended_pods: tuple[str, ...] = ()
    """NAMESPACE/NAME of each other Pod whose work it has interrupted, or that no controller replaces."""
    overdue: tuple[str, ...] = ()
    """The hosts that the last window did not reach, in the order of their turns."""


class Report(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    time: float
    boot_id: _Text
    is_control_plane: bool = False
    fault: _Text = ""
    """What is wrong with the host's services, or with any etcd member or API server."""
    is_locked: bool = False
    """Whether a command of `provision`, or the defragmentation of etcd, is changing the host."""
    reboot_obstacle: _Text = ""
    """In its turn, why the host's packages do not allow a reboot now."""
    installed_for: _Text = ""
    """The ID of the turn whose installation has ended. The remaining fields are its result."""
    packages: int = 0
    needs_reboot: bool = False
    error: _Text = ""
    is_skipped: bool = False
    """Whether the error has left the packages as they were, so that the other hosts can continue."""
    missing_fixes: Annotated[str, msgspec.Meta(max_length=MAX_FIXES_TEXT)] = ""


def encode(record: object) -> str:
    return msgspec.json.encode(record).decode()


def fixes_text(fixes: Sequence[object]) -> str:
    """List missing fixes, as far as they fit into a report."""
    return textwrap.shorten(", ".join(map(str, fixes)), MAX_FIXES_TEXT, placeholder=" and others")


def window_in(config_map: Object) -> Window | None:
    return decode(text_in(config_map, WINDOW), Window)


def progress_in(config_map: Object) -> Progress:
    return decode(text_in(config_map, PROGRESS), Progress) or Progress()


def request_of(progress: Progress, window: Window | None) -> Request | None:
    """Return the window's own request to the federation."""
    return Request(progress.request, window.reboot_seconds) if progress.request and window else None


def is_halted(config_map: Object) -> bool:
    """
    Return whether the window is stopped or paused, and has no reboot to complete.

    A pause ends the member's turn in its federation. That is safe only when the last reboot is known to have worked.
    """
    turn = progress_in(config_map).turn
    return STOPPED in annotations_of(config_map) and not (turn and turn.phase in (Phase.REBOOTING, Phase.VERIFYING))


def problems_in(config_map: Object, cluster: str) -> list[Problem]:
    """Return what notifications and `provision status` report about the window."""
    progress = progress_in(config_map)
    if (why := annotations_of(config_map).get(STOPPED)) is not None:
        if not progress.failed_host:
            message = (
                f"Maintenance is paused, and no host is updated until you resume it: {printable(why).rstrip('.')}."
            )
            return [Problem(STOPPED_REASON, message, RESUME, occurrence="paused")]
        message = (
            f"Maintenance has stopped, and no host is updated until you resume it: {printable(why).rstrip('.')}. "
            f"Repair what `provision status {cluster}` reports, and hold back any package that caused it. Then resume."
        )
        return [Problem(STOPPED_REASON, message, RESUME, severity=Severity.CRITICAL)]
    if progress.is_active or not progress.left_undone:
        return []
    message = f"{printable(' '.join(progress.left_undone))} The next maintenance window tries again."
    return [Problem(INCOMPLETE_REASON, message, f"provision os-update {cluster}")]


def notices_in(config_map: Object, cluster: str) -> list[Problem]:
    """Return what notifications report besides. `provision status` reads the missing fixes from the hosts."""
    progress, notices = progress_in(config_map), []
    for fixes in sorted({*progress.missing_fixes.values()}):
        hosts = ", ".join(sorted(host for host, missing in progress.missing_fixes.items() if missing == fixes))
        message = printable(f"These security fixes are not installed on {hosts}: {fixes}.")
        occurrence = hashlib.sha256(fixes.encode()).hexdigest()[:8]
        notices.append(Problem(FIXES_REASON, message, f"provision status {cluster}", occurrence=occurrence))
    for job in progress.ended_jobs:
        namespace, _, name = job.partition("/")
        message = f"The maintenance window has stopped a Pod of Job {job}, which had not finished in time."
        notices.append(Problem(JOBS_REASON, message, f"kubectl describe job {name} -n {namespace}", subject=job))
    if progress.ended_pods:
        message = f"The maintenance window has ended Pods that may not start again: {', '.join(progress.ended_pods)}."
        notices.append(Problem(PODS_REASON, message, "kubectl get pods --all-namespaces"))
    return notices
