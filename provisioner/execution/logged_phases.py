"""Record phases and their hosts in the ledger, for commands that have no action plan."""

import contextlib
from collections.abc import Callable, Iterator

from cluster.clock import monotonic
from provisioner.execution.ledger import Entry, Event, Ledger
from provisioner.phase_status import PhaseStatus, current_phase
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
        ledger, what = self._ledger, display_title(title)
        ledger.write("begun", action=title, what=what)
        with self._shown.phase(title):
            try:
                yield
            except Exception as error:
                ledger.write("failed", action=title, what=what, why=str(error))
                raise
            finally:
                ledger.append(list(self._host_entries(current_phase())))
            ledger.write("done", action=title, what=what)

    def between_phases(self, callback: Callable[[], None]) -> contextlib.AbstractContextManager[None]:
        return self._shown.between_phases(callback)

    def end(self) -> None:
        self._shown.end()

    def _host_entries(self, status: PhaseStatus) -> Iterator[Entry]:
        now, what = monotonic(), display_title(status.title)
        for host, work in status.hosts.items():
            action = f"{host}/{status.title}"
            yield self._ledger.entry("begun", action=action, host=host, what=what, seconds_ago=now - work.began)
            if work.error or not work.pending:
                event: Event = "failed" if work.error else "done"
                yield self._ledger.entry(
                    event, action=action, host=host, what=what, why=work.error, seconds_ago=now - work.ended
                )
