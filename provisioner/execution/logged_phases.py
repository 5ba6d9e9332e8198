"""Record phases in the ledger, for commands that have no action plan."""

import contextlib
from collections.abc import Iterator

from provisioner.execution.ledger import Ledger
from provisioner.phase_titles import display_title
from provisioner.progress import Progress


class LoggedPhases:
    """A Progress that forwards to another one and records the start and end of each phase in the ledger."""

    def __init__(self, shown: Progress, ledger: Ledger) -> None:
        self._shown = shown
        self._ledger = ledger

    def line(self, text: str, host: str = "") -> None:
        self._shown.line(text, host)

    @contextlib.contextmanager
    def phase(self, title: str) -> Iterator[None]:
        self._ledger.write("begun", action=title, what=display_title(title))
        try:
            with self._shown.phase(title):
                yield
        except Exception as error:
            self._ledger.write("failed", action=title, what=display_title(title), why=str(error))
            raise
        self._ledger.write("done", action=title, what=display_title(title))

    def end(self) -> None:
        self._shown.end()
