"""Update a standby's copies with the kubelet's code, in a process that kills itself before a chosen change."""

import asyncio
import itertools
import os
import signal
import sys

from cluster.kubelet.volumes.btrfs.transfers import Transfer
from cluster.kubelet.volumes.local_directories import LocalDirectories

KEY = bytes(32)
CHANGES = ("os.rename", "os.rmdir", "os.remove", "fcntl.ioctl", "subprocess.Popen")


def update_until_killed(root, streams, step):
    """`streams` has a file for each claim, with the difference from copy a to copy b."""
    volumes, steps = LocalDirectories(root).btrfs, itertools.count(1)

    def count(event, arguments):
        if (event in CHANGES or (event == "open" and "w" in str(arguments[1]))) and next(steps) == step:
            os.kill(os.getpid(), signal.SIGKILL)

    async def chunks(claim):
        yield (streams / claim).read_bytes()

    sys.addaudithook(count)
    for claim in ("log", "data"):
        asyncio.run(volumes.receive(Transfer(f"pvc-{claim}", "b", "a", KEY), chunks(claim)))
    volumes.activate("pvc-data", "b", replace=True)
    for claim in ("log", "data"):
        volumes.store.drop(f"pvc-{claim}", "a")
    volumes.store.sweep()
