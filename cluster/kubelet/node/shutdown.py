"""
Graceful node shutdown: reject new pods and terminate running ones, lowest priority first.

Requires shutdownGracePeriod in the kubelet configuration. systemd stops the kubelet before the runtime and waits for
it. Source of rules and messages: upstream pkg/kubelet/nodeshutdown.
"""

import asyncio
import contextlib
import logging
from collections.abc import Mapping, Sequence

from cluster.kubelet.pods.accessors import grace_period
from cluster.kubelet.pods.predicates import Refusal
from cluster.kubelet.pods.worker import PodWorker

log = logging.getLogger(__name__)

MESSAGE = "Pod was terminated in response to imminent node shutdown."
POLL_INTERVAL = 0.2


async def machine_is_stopping() -> bool:
    """Return whether systemd is shutting down or rebooting the machine, not only stopping this service."""
    try:
        process = await asyncio.create_subprocess_exec(
            "systemctl", "is-system-running", stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.DEVNULL
        )
    except OSError:
        return False
    response, _ = await process.communicate()
    return response.strip() == b"stopping"


class NodeShutdown:
    def __init__(self, periods: Sequence[tuple[int, int]], workers: Mapping[str, PodWorker]) -> None:
        """`periods` are (minimum priority, grace period in seconds) pairs in ascending order."""
        self._periods, self._workers = periods, workers
        self.has_begun = False

    @property
    def seconds(self) -> int:
        return sum(seconds for _, seconds in self._periods)

    def refusal(self) -> Refusal | None:
        return Refusal("NodeShutdown", "Pod was rejected as the node is shutting down.") if self.has_begun else None

    async def end_pods(self) -> None:
        self.has_begun = True
        alive = [w for w in self._workers.values() if not w.has_ended]
        for index, (lowest, seconds) in enumerate(self._periods):
            above = self._periods[index + 1][0] if index + 1 < len(self._periods) else None
            group = [
                w for w in alive if (index == 0 or _priority(w) >= lowest) and (above is None or _priority(w) < above)
            ]
            log.info(
                "node shutdown: terminating %d pods of priority %d or more within %d s", len(group), lowest, seconds
            )
            for worker in group:
                grace = min(seconds, grace_period(worker.pod))
                worker.evict("Terminated", MESSAGE, grace=grace, disruption=MESSAGE)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(seconds):
                    while not all(worker.has_ended for worker in group):  # noqa: ASYNC110  # workers have no event for this
                        await asyncio.sleep(POLL_INTERVAL)


def _priority(worker: PodWorker) -> int:
    return int(worker.pod["spec"].get("priority") or 0)
