"""Apply an fsGroup in the background, with Events that explain the delay for volumes with many files."""

import asyncio
from collections.abc import Callable
from pathlib import Path

from cluster.kubelet.volumes.ownership import apply_fs_group

SLOW_SECONDS = 30.0
"""Seconds after which an Event reports that the change is still in progress."""

IN_PROGRESS = "VolumePermissionChangeInProgress"
_ADVICE = (
    "is taking longer than expected, consider using OnRootMismatch - https://kubernetes.io/docs/tasks/"
    "configure-pod-container/security-context/"
    "#configure-volume-permission-and-ownership-change-policy-for-pods"
)


async def apply_fs_group_with_events(
    root: Path, group: int, policy: str, warn: Callable[[str, str], None], shown_path: str
) -> None:
    """
    Run `apply_fs_group` in a thread, stopping it on cancellation. Raises OSError.

    `warn` records a pod Event from a reason and a message. `shown_path` names the volume in those Events.
    """
    files, is_unwanted = 0, False

    def count() -> None:
        nonlocal files
        files += 1
        if is_unwanted:
            raise InterruptedError("the pod is terminating")

    work = asyncio.ensure_future(asyncio.to_thread(apply_fs_group, root, group, policy, count=count))
    try:
        if not (await asyncio.wait({work}, timeout=SLOW_SECONDS))[0]:
            warn(IN_PROGRESS, f"Setting volume ownership for {shown_path} {_ADVICE}")
        while not (await asyncio.wait({work}, timeout=2 * SLOW_SECONDS))[0]:
            warn(IN_PROGRESS, f"Setting volume ownership for {shown_path}, processed {files} files.")
    except asyncio.CancelledError:
        is_unwanted = True
        await asyncio.gather(work, return_exceptions=True)
        raise
    work.result()
