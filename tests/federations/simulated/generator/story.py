"""What has happened in a history, what its status last showed, and which properties it has broken."""

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from cluster.clock import unix_time
from cluster.machinery.objects import Object
from cluster.machinery.timestamps import parse_time
from tests.federations.simulated.data_history import DataHistory
from tests.federations.simulated.data_sites import NAMESPACE, Write
from tests.federations.simulated.generator.shapes import Shape


class Promotion(NamedTuple):
    """A claim has continued from its replica."""

    site: str
    claim: str
    node: str
    """The one that it has left."""
    complete_until: float
    """What the site says about its writes, on the site's clock."""


class Story:
    """The checks read the processes, the files and the writes from here, and compare them with the status alone."""

    def __init__(self, history: DataHistory, shape: Shape) -> None:
        self.sites, self.bucket, self.writes, self.shape = history.sites, history.bucket, history.writes, shape
        self.lines: list[str] = []
        self.parts: dict[str, Object] = {NAMESPACE: {}}
        """What `federate status` last showed for each namespace."""
        self.owner = self.previous_owner = "east"
        """The site that the status last named, and the one that it named a second earlier."""
        self.new_writes: list[Write] = []
        """Those of the last second."""
        self._seen = len(self.writes)
        self.new_promotions: list[Promotion] = []
        """Those of the last second."""
        self._nodes: dict[str, str] = {}
        """The node of each replicated volume."""
        self.has_faults = self.has_wrong_clocks = False
        self.is_calm = True
        """Whether all faults have ended that will end."""
        self.has_federation = True
        self.is_recovering = False
        """Whether a restored or new federation runs, and waits for `federate recover`."""
        self.has_credential = True
        """Whether the federation has its credential for `east`."""
        self.is_deleted = False
        """From a deletion until it is undone, there may be no status."""

    @property
    def status(self) -> Object:
        """That of the database's namespace."""
        return self.parts[NAMESPACE]

    def read(self, parts: Mapping[str, Object]) -> None:
        """Call it every second, before the checks."""
        shown = ("cluster", "origin", "state", "message")
        for namespace, status in parts.items():
            if [status[key] for key in shown] != [self.parts.get(namespace, {}).get(key) for key in shown]:
                self.tell(f"  {f'{namespace}: ' * self.shape.is_group}{' | '.join(status[key] for key in shown)}")
        self.parts |= parts
        self.previous_owner, self.owner = self.owner, self.status.get("cluster") or self.owner
        self.new_writes, self._seen = self.writes[self._seen :], len(self.writes)
        self.new_promotions = list(self._read_records())

    def _read_records(self) -> Iterator[Promotion]:
        for site in self.sites.values():
            for volume, record in site.records().items():
                former, self._nodes[volume] = self._nodes.get(volume, record.node), record.node
                if term := next((each for each in record.terms if each.node == former != record.node), None):
                    self.tell(f"  {term.claim} continues on {record.node}, with the writes until {term.complete_until}")
                    yield Promotion(site.name, term.claim, former, seconds_of(term.complete_until))
                elif former != record.node:
                    self.tell(f"  a volume has moved from {former} to {record.node}")

    def tell(self, text: str) -> None:
        self.lines.append(f"{_clock(unix_time())} {text}")

    def expect(self, holds: object, violation: str) -> None:
        if not holds:
            self.tell(f"WRONG: {violation}")

    def check(self) -> None:
        assert not any("WRONG" in line for line in self.lines), "\n".join(self.lines)


def seconds_of(time: str | None, otherwise: float = 0) -> float:
    return parse_time(time).timestamp() if time else otherwise


def ranges(writes: Iterable[Write]) -> str:
    """Describe the writes to one claim, which gets one each second."""
    runs: list[list[Write]] = []
    for write in sorted(writes, key=lambda write: write.number):
        if runs and runs[-1][-1].site == write.site and write.time < runs[-1][-1].time + 1.5:
            runs[-1].append(write)
        else:
            runs.append([write])
    return ", ".join(f"those of {_clock(run[0].time)}-{_clock(run[-1].time)} in {run[0].site}" for run in runs[:6])


def _clock(time: float) -> str:
    return f"{time // 60 % 60:02.0f}:{time % 60:04.1f}"
