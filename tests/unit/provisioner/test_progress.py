"""Progress output: a live list on a terminal, lines in a pipe, and JSON for scripts."""

import io
import json

import pytest
from rich.console import Console

from provisioner.phase_titles import INSTALL_FILES
from provisioner.progress import JsonProgress, LiveProgress, PlainProgress, Progress


def report_sample_run(progress: Progress) -> None:
    with progress.phase("Push the bundle"):
        progress.line("has release abc", "dev-1")
    with pytest.raises(ValueError, match="bad"), progress.phase(INSTALL_FILES):
        raise ValueError("bad")
    progress.line("all is said")


def test_terminal_shows_phase_results_and_keeps_messages_outside_phases() -> None:
    out = io.StringIO()
    with LiveProgress(Console(file=out, force_terminal=True, width=60, height=20)) as live:
        report_sample_run(live)

    shown = out.getvalue()
    assert "✓" in shown
    assert "✗" in shown
    assert "Install files" in shown
    assert "all is said" in shown


def test_long_message_is_truncated_to_one_line() -> None:
    out = io.StringIO()
    with LiveProgress(Console(file=out, force_terminal=True, width=40, height=20)) as live, live.phase("Work"):
        live.line("word " * 40)
        rows = live._render().plain.splitlines()

    assert len(rows) == 2
    assert len(rows[1]) < 40


def test_pipe_gets_a_line_per_message_and_finished_phase() -> None:
    out = io.StringIO()
    report_sample_run(PlainProgress(out))

    message = [line.split(" s  ", 1)[1] for line in out.getvalue().splitlines()]
    assert message == ["dev-1: has release abc", "Push the bundle (0.0 s)", "Install files: failed", "all is said"]


def test_json_output_has_one_object_per_line() -> None:
    out = io.StringIO()
    report_sample_run(JsonProgress(out))

    events = [json.loads(line) for line in out.getvalue().splitlines()]
    assert [event["event"] for event in events] == [
        "phase-started", "line", "phase-ended", "phase-started", "phase-failed", "line",
    ]  # fmt: skip
    assert events[1]["host"] == "dev-1"
    assert events[4]["error"] == "ValueError"
