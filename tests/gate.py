"""
A pytest plugin that keeps a run from passing by mistake.

With CI=true, a skip that is not in tests/allowed_skips.py fails the run. This includes skipped modules and expected
failures.
"""

import os

import pytest

from tests.allowed_skips import is_allowed

Report = pytest.TestReport | pytest.CollectReport


def pytest_configure(config: pytest.Config) -> None:
    if not hasattr(config, "workerinput"):  # xdist workers send their reports to the controller
        config.pluginmanager.register(Gate(strict=os.environ.get("CI", "").lower() in ("true", "1")))


def skip_reason(report: Report) -> str:
    if hasattr(report, "wasxfail"):
        return f"expected failure: {report.wasxfail}"
    text = report.longrepr[2] if isinstance(report.longrepr, tuple | list) else str(report.longrepr)
    return text.removeprefix("Skipped: ")


class Gate:
    """Collects the skips of a whole run."""

    def __init__(self, *, strict: bool) -> None:
        self._strict = strict
        self._forbidden_skips: dict[str, set[str]] = {}

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        self._record(report)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._record(report)

    def _record(self, report: Report) -> None:
        if report.skipped and self._strict:
            reason = skip_reason(report)
            if not is_allowed(reason, report.nodeid, is_root=os.geteuid() == 0):
                self._forbidden_skips.setdefault(reason, set()).add(report.nodeid)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if self._forbidden_skips and session.exitstatus in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED):
            session.exitstatus = pytest.ExitCode.TESTS_FAILED

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if not self._forbidden_skips:
            return
        terminalreporter.section("FAILED: skips that are not in tests/allowed_skips.py", red=True, bold=True)
        for reason, tests in sorted(self._forbidden_skips.items()):
            terminalreporter.line(reason)
            for test in sorted(tests):
                terminalreporter.line(f"    {test}")
