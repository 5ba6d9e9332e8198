"""
A pytest plugin that keeps a run from passing by mistake.

With CI=true, a skip that is not in tests/allowed_skips.py fails the run. This includes skipped modules and expected
failures.

A test that depends on real time may be marked `@pytest.mark.timing_sensitive(reason="...")`. If only such tests fail,
the plugin writes them to `--retry-file`, and tests/run.py runs each of them once more, alone. Tests of the cluster
story share state, so they cannot have the marker.
"""

import json
import os
from collections.abc import Generator
from pathlib import Path

import pytest

from tests.allowed_skips import ALLOWED_SKIPS

MARKER = "timing_sensitive"
Report = pytest.TestReport | pytest.CollectReport


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--retry-file", type=Path, help="write the failed tests to this file if all may be retried")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", f"{MARKER}(reason): depends on real time; retried once, alone, if it fails")
    if not hasattr(config, "workerinput"):  # xdist workers send their reports to the controller
        config.pluginmanager.register(Gate(strict=os.environ.get("CI", "").lower() in ("true", "1")))


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    if (marker := item.get_closest_marker(MARKER)) is None:
        return
    if not str(marker.kwargs.get("reason") or "").strip():
        pytest.fail(f'the {MARKER} marker requires reason="..."', pytrace=False)
    if item.get_closest_marker("story"):
        pytest.fail(f"a test of the cluster story cannot be {MARKER}: it would be retried out of order", pytrace=False)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.when == "call" and (marker := item.get_closest_marker(MARKER)):
        vars(report)["retry_reason"] = marker.kwargs["reason"]  # xdist forwards extra attributes
    return report


def skip_reason(report: Report) -> str:
    if hasattr(report, "wasxfail"):
        return f"expected failure: {report.wasxfail}"
    text = report.longrepr[2] if isinstance(report.longrepr, tuple | list) else str(report.longrepr)
    return text.removeprefix("Skipped: ")


class Gate:
    """Collects the skips and failures of a whole run."""

    def __init__(self, *, strict: bool) -> None:
        self._strict = strict
        self._forbidden_skips: dict[str, set[str]] = {}
        self._retryable: dict[str, str] = {}
        self._failed = False

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        self._record(report)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._record(report)

    def _record(self, report: Report) -> None:
        if report.skipped and self._strict:
            reason = skip_reason(report)
            if reason not in ALLOWED_SKIPS or not report.nodeid.startswith(ALLOWED_SKIPS[reason]):
                self._forbidden_skips.setdefault(reason, set()).add(report.nodeid)
        elif report.failed and hasattr(report, "retry_reason"):
            self._retryable[report.nodeid] = report.retry_reason
        elif report.failed:
            self._failed = True

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if self._forbidden_skips and session.exitstatus in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED):
            session.exitstatus = pytest.ExitCode.TESTS_FAILED
        # After --maxfail some tests have not run, so a retry that passes would not prove that the suite passes.
        maxfail = session.config.getoption("maxfail")
        stopped_early = bool(maxfail and session.testsfailed >= maxfail)
        retry_file = session.config.getoption("retry_file")
        if retry_file and self._retryable and not (self._failed or self._forbidden_skips or stopped_early):
            retry_file.write_text(json.dumps(self._retryable))

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if not self._forbidden_skips:
            return
        terminalreporter.section("FAILED: skips that are not in tests/allowed_skips.py", red=True, bold=True)
        for reason, tests in sorted(self._forbidden_skips.items()):
            terminalreporter.line(reason)
            for test in sorted(tests):
                terminalreporter.line(f"    {test}")
