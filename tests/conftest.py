"""
Settings for all tests: Hypothesis is deterministic and has no deadlines, and interrupted runs clean up.

Deterministic cases make every failure reproducible. `make soak` searches with random seeds.
"""

import contextlib
import gc
import os
import signal
import sys
import time

import psutil
import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

from cluster.process.open_files import raise_limit
from tests.allowed_skips import NEEDS_ROOT
from tests.event_loop import LeakCheckingLoop
from tests.long_runs import differs_in_long_run
from tests.slow_files import SLOW_FILES

# Failed assertions in shared helpers show their values too.
pytest.register_assert_rewrite("tests.federations", "tests.integration", "tests.machines", "tests.unit")

IS_WORKER = "PYTEST_XDIST_WORKER" in os.environ
HYPOTHESIS_PROFILE = os.environ.get("HANSE_HYPOTHESIS", "steady")
TEARDOWN_SECONDS = 60.0  # seconds; xdist itself would kill its workers after ten

os.environ["HANSE_CONTAINERD_MIRROR"] = "none"  # no test downloads from upstream

settings.register_profile(
    "steady", deadline=None, derandomize=True, database=None, suppress_health_check=[HealthCheck.too_slow]
)
settings.register_profile("searching", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile(HYPOTHESIS_PROFILE)
if HYPOTHESIS_PROFILE == "steady":
    # Hypothesis draws constants from the modules imported so far, which depend on the files that a worker ran before.
    providers._get_local_constants = providers.Constants


@pytest.fixture(scope="module", autouse=True)
def _new_aws_session() -> None:
    """boto3's default session keeps the first credentials that it finds, which would be those of another test file."""
    if boto3 := sys.modules.get("boto3"):
        boto3.DEFAULT_SESSION = None


def pytest_sessionstart() -> None:
    raise_limit()  # a simulated federation has more connections than the 1,024 open files of an ordinary login


def pytest_itemcollected(item: pytest.Item) -> None:
    if differs_in_long_run(item):
        item.add_marker(pytest.mark.long)
    if item.get_closest_marker("needs_root") and os.geteuid() != 0:
        item.add_marker(pytest.mark.skip(reason=NEEDS_ROOT))


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Start the slow files first. Without workers the order stays, because the machine tests depend on it."""
    if hasattr(config, "workerinput"):
        items.sort(key=lambda item: not item.nodeid.startswith(SLOW_FILES))


def pytest_collection_finish() -> None:
    gc.freeze()  # otherwise every full collection scans all test modules


def pytest_asyncio_loop_factories() -> dict[str, type[LeakCheckingLoop]]:
    return {"default": LeakCheckingLoop}


def pytest_keyboard_interrupt() -> None:
    """Ignore further interrupts, which would stop a worker in the middle of its teardown."""
    if IS_WORKER:
        signal.signal(signal.SIGINT, signal.SIG_IGN)


@pytest.hookimpl(tryfirst=True)
def pytest_sessionfinish(session: pytest.Session, exitstatus: int) -> None:
    """After an interrupt, wait for the xdist workers to tear down their fixtures."""
    distributed = session.config.pluginmanager.get_plugin("dsession")
    if distributed is None or exitstatus != pytest.ExitCode.INTERRUPTED:
        return
    deadline = time.monotonic() + TEARDOWN_SECONDS
    working = list(distributed._active_nodes)
    while working and time.monotonic() < deadline:
        for worker in psutil.Process().children():
            worker.send_signal(signal.SIGINT)  # repeated, because a test may survive the first interrupt
        with contextlib.suppress(working[0].channel.TimeoutError, working[0].channel.RemoteError):
            working[0].channel.waitclose(2)
            del working[0]
