"""A process's share of the limits that apply to the whole server. Only a worker process has less than all."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Share:
    index: int
    processes: int

    def of(self, total: int) -> int:
        """Return this process's part of a limit. The parts add up to the total, except that each is at least 1."""
        return max((total + self.processes - 1 - self.index) // self.processes, min(total, 1))


WHOLE = Share(0, 1)
