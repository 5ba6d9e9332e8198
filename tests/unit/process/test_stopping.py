"""A process exits after a shutdown request and reports what blocked it."""

import signal
import subprocess
import sys

import pytest

STUCK_SERVICE = """
import asyncio, sys, threading
from cluster.process import service, stopping

stopping.enforce_shutdown.__kwdefaults__["grace_period"] = 0.1
stopping.CANCEL_INTERVAL = stopping.FORCED_EXIT_DELAY = 0.3

async def ignore_first_cancellation():
    print("ready", flush=True)
    try:
        await asyncio.sleep(60)
    except asyncio.CancelledError:
        await asyncio.sleep(60)

async def wait_in_a_thread():
    print("ready", flush=True)
    await asyncio.to_thread(threading.Event().wait, 60)

service.start_logging(0)
service.run_service(service.run_until_signal({}(), "work"))
"""


@pytest.mark.parametrize(
    ("work", "code", "said"),
    [("ignore_first_cancellation", 0, "after shutdown was requested: work at"), ("wait_in_a_thread", 1, "Thread 0x")],
)
def test_stuck_task_is_cancelled_again_and_reported(work: str, code: int, said: str) -> None:
    process = subprocess.Popen(
        [sys.executable, "-c", STUCK_SERVICE.format(work)], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    )
    assert process.stdout
    assert process.stdout.readline() == "ready\n"
    process.send_signal(signal.SIGTERM)
    reported = process.communicate(timeout=30)[1]
    assert process.returncode == code, reported
    assert said in reported
