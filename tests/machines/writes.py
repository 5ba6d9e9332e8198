"""
Write fifty times per second during an operation, measure the longest gap, and check that no acknowledged write is lost.
"""

import asyncio
import collections
import contextlib
import dataclasses
import itertools
import pathlib
import threading
import time
import uuid
from collections.abc import Iterator

from cluster.api import resources
from cluster.client.kubeconfig import load_kubeconfig
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import AlreadyExists, ApiError
from tests.waiting import eventually

RATE = 50
WRITE_EVERY = 0.05  # seconds between the writes of RetryingWriter
WRITE_TIMEOUT = 5.0  # timeout of one write in seconds


@dataclasses.dataclass
class Writes:
    """The results of the writes."""

    namespace: str
    acknowledged: list[tuple[float, str]] = dataclasses.field(default_factory=list)
    """The time and ConfigMap name of each acknowledged write."""
    failed: int = 0
    why: list[str] = dataclasses.field(default_factory=list)
    """The error of each failed write."""
    lost: list[str] = dataclasses.field(default_factory=list)
    """Writes that were acknowledged but are missing at the end."""

    @property
    def longest_gap(self) -> float:
        """The longest time in seconds between two acknowledged writes."""
        times = sorted(when for when, _ in self.acknowledged)
        return max((b - a for a, b in itertools.pairwise(times)), default=0.0)

    def __str__(self) -> str:
        """Summarize the writes, with the most common error stripped of object names."""
        reasons = collections.Counter(failure.partition(": ")[2][:160] for failure in self.why)
        most = "".join(f", most by {reason}" for reason, _ in reasons.most_common(1))
        return f"{len(self.acknowledged)} writes, {self.failed} failed{most}; the longest gap {self.longest_gap:.1f} s"

    def since(self, seconds: float) -> bool:
        """Return whether a write was acknowledged in the last `seconds`."""
        return bool(self.acknowledged) and time.monotonic() - self.acknowledged[-1][0] < seconds


@contextlib.contextmanager
def writing(kubeconfig: pathlib.Path, rate: float = RATE) -> Iterator[Writes]:
    """Write at this rate to kubectl's endpoint from a background thread, for the duration of the block."""
    reported = Writes(f"writes-{uuid.uuid4().hex[:6]}")
    stop = threading.Event()
    failed: list[BaseException] = []

    def work() -> None:
        try:
            asyncio.run(_write(kubeconfig, reported, stop, rate))
        except BaseException as error:
            failed.append(error)

    thread = threading.Thread(target=work)
    thread.start()
    try:
        eventually(lambda: reported.acknowledged or failed, "the first write")
        yield reported
    except AssertionError as error:
        error.add_note(str(reported))
        raise
    finally:
        stop.set()
        thread.join()
        if failed:
            raise failed[0]  # the writer stopped, or the acknowledged writes could not be verified


async def _write(kubeconfig: pathlib.Path, reported: Writes, stop: threading.Event, rate: float) -> None:
    config = load_kubeconfig(kubeconfig)
    only = dataclasses.replace(config, servers=config.servers[:1])
    async with ApiClient(only, user_agent="writes") as client:
        namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": reported.namespace}}
        await client.create(resources.NAMESPACES, namespace)
        running: set[asyncio.Task[None]] = set()
        number, begun = 0, time.monotonic()
        while not stop.is_set():
            task = asyncio.create_task(_one(client, reported, f"w{number}"))
            running.add(task)
            task.add_done_callback(running.discard)
            number += 1
            await asyncio.sleep(max(0.0, begun + number / rate - time.monotonic()))
        await asyncio.gather(*running)
        existing = await _listed(client, reported.namespace)
        names = {item["metadata"]["name"] for item in existing["items"]}
        reported.lost = [name for _, name in reported.acknowledged if name not in names]
        await client.delete(resources.NAMESPACES, reported.namespace)


async def _listed(client: ApiClient, namespace: str) -> Object:
    async with asyncio.timeout(90):
        while True:
            try:
                return await client.list(resources.CONFIG_MAPS, namespace=namespace, metadata_only=True)
            except ApiError:
                await asyncio.sleep(0.5)


async def _one(client: ApiClient, reported: Writes, name: str) -> None:
    body = {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": name, "namespace": reported.namespace},
        "data": {"x": "y" * 100},
    }
    try:
        async with asyncio.timeout(WRITE_TIMEOUT):
            await client.create(resources.CONFIG_MAPS, body)
    except AlreadyExists:
        pass
    except (ApiError, TimeoutError, OSError) as error:
        reported.failed += 1
        reported.why.append(f"{name}: {error!r}")
        return
    reported.acknowledged.append((time.monotonic(), name))


class RetryingWriter:
    """Creates ConfigMaps continuously, with retries, and records which were acknowledged."""

    def __init__(self, kubeconfig: pathlib.Path) -> None:
        self._kubeconfig = kubeconfig
        self._stop = threading.Event()
        self.acknowledged: list[str] = []
        self.failed: list[str] = []
        self.longest_gap = 0.0
        self._thread = threading.Thread(target=lambda: asyncio.run(self._write()))

    def __enter__(self) -> "RetryingWriter":
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()

    async def _write(self) -> None:
        async with ApiClient.from_kubeconfig(str(self._kubeconfig), user_agent="writer") as client:
            last, number = asyncio.get_running_loop().time(), 0
            while not self._stop.is_set():
                name = f"written-{number}"
                if await self._create(client, name):
                    now = asyncio.get_running_loop().time()
                    self.longest_gap, last = max(self.longest_gap, now - last), now
                number += 1
                await asyncio.sleep(WRITE_EVERY)

    async def _create(self, client: ApiClient, name: str) -> bool:
        last_error = ""
        for _ in range(40):
            try:
                await client.create(
                    resources.CONFIG_MAPS,
                    {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": "default"}},
                )
            except AlreadyExists:  # an earlier attempt succeeded, but its response was lost
                break
            except (ApiError, OSError) as error:
                last_error = str(error)
                await asyncio.sleep(0.25)
            else:
                break
        else:
            self.failed.append(f"{name}: {last_error}")
            return False
        self.acknowledged.append(name)
        return True
