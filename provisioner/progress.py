"""
Progress output: a live list on a terminal, plain lines in a pipe, and JSON for scripts.

Every phase reports through one `Progress`.
"""

import contextlib
import json
import sys
from collections.abc import Iterator
from typing import Any, Protocol, TextIO

from rich.console import Console
from rich.live import Live
from rich.text import Text

from cluster.clock import monotonic
from provisioner.phase_titles import display_title


class Progress(Protocol):
    """The interface through which phases report progress."""

    def line(self, text: str, host: str = "") -> None:
        """Report one message."""

    def phase(self, title: str) -> contextlib.AbstractContextManager[None]:
        """Mark a phase as running for the duration of the block. Phases may overlap."""

    def end(self) -> None:
        """Finish the display, so that later output appears below it."""


class PlainProgress:
    """Prints a line for each message and for the end of each phase."""

    def __init__(self, out: TextIO | None = None) -> None:
        self._out = out or sys.stdout
        self._start = monotonic()

    def line(self, text: str, host: str = "") -> None:
        prefix = f"{host}: " if host else ""
        self._write(f"{monotonic() - self._start:6.1f} s  {prefix}{text}")

    @contextlib.contextmanager
    def phase(self, title: str) -> Iterator[None]:
        began = monotonic()
        try:
            yield
        except BaseException as error:
            self.line(f"{display_title(title)}: {'stopped' if not isinstance(error, Exception) else 'failed'}")
            raise
        self.line(f"{display_title(title)} ({monotonic() - began:.1f} s)")

    def end(self) -> None:
        """Do nothing; output is not buffered."""

    def _write(self, text: str) -> None:
        self._out.write(text + "\n")
        self._out.flush()


class JsonProgress:
    """
    Prints one JSON object per line. `event` is phase-started, -ended, -failed or line; `at` is seconds since start.
    """

    def __init__(self, out: TextIO | None = None) -> None:
        self._out = out or sys.stdout
        self._start = monotonic()

    def line(self, text: str, host: str = "") -> None:
        self.event("line", text=text, **({"host": host} if host else {}))

    @contextlib.contextmanager
    def phase(self, title: str) -> Iterator[None]:
        began = monotonic()
        self.event("phase-started", phase=title)
        try:
            yield
        except BaseException as error:
            self.event("phase-failed", phase=title, error=type(error).__name__)
            raise
        self.event("phase-ended", phase=title, seconds=round(monotonic() - began, 3))

    def end(self) -> None:
        """Do nothing; output is not buffered."""

    def event(self, event: str, **values: Any) -> None:
        at = round(monotonic() - self._start, 3)
        self._out.write(json.dumps({"event": event, "at": at, **values}) + "\n")
        self._out.flush()


class LiveProgress:
    """A live list of phases with their durations, followed by the latest message."""

    def __init__(self, console: Console) -> None:
        self._phases: dict[str, tuple[str, float, float]] = {}
        self._last = ""
        self._console = console
        self._live = Live(console=console, get_renderable=self._render, refresh_per_second=8, transient=False)

    def __enter__(self) -> "LiveProgress":
        return self

    def __exit__(self, *reason: object) -> None:
        self.end()

    def end(self) -> None:
        self._last = ""
        self._live.stop()

    def line(self, text: str, host: str = "") -> None:
        reported = f"{host}: {text}" if host else text
        if any(state == "running" for state, _, _ in self._phases.values()):
            self._last = reported
        else:  # outside a phase, a message is a result and stays on screen
            self._console.print(Text(reported), soft_wrap=True)

    @contextlib.contextmanager
    def phase(self, title: str) -> Iterator[None]:
        began = monotonic()
        self._phases[title] = ("running", began, 0.0)
        self._live.start()  # start with the first phase, because an empty list would print an empty line
        try:
            yield
        except BaseException:
            self._phases[title] = ("failed", began, monotonic())
            raise
        self._phases[title] = ("done", began, monotonic())
        self._last = ""

    def _render(self) -> Text:
        """Render the list. Runs in rich's thread, so phases may start concurrently."""
        lines = []
        for title, (state, began, ended) in list(self._phases.items()):
            mark, style = {"done": ("✓", "green"), "failed": ("✗", "red"), "running": ("…", "cyan")}[state]
            seconds = (ended or monotonic()) - began
            lines.append(Text.assemble((f" {mark} ", style), f"{display_title(title):<28}{seconds:6.1f} s"))
        if self._last:
            last = Text(f"   {self._last}", style="dim")
            # A second row would make the list jump.
            last.truncate(max(self._console.width - 1, 1), overflow="ellipsis")
            lines.append(last)
        return Text("\n").join(lines)
