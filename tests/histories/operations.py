"""
The data types of a history: what the clients did and observed.

Times are seconds on one monotonic clock, since all clients run in one process. Revisions are etcd's, which the API
shows as resourceVersions. A `mark` is the unique string that each write stores in its object.
"""

from dataclasses import dataclass, field

UNKNOWN = 0
"""The status of an operation whose response was lost. It may have been applied, or may be applied later."""


@dataclass(frozen=True, slots=True)
class Seen:
    """One object in a response or an event."""

    name: str
    revision: int
    mark: str
    uid: str
    parts: frozenset[str] = frozenset()
    """Keys of its data that patches added."""


@dataclass(slots=True)
class Operation:
    """One request. `begin` and `end` enclose it; `status` is its HTTP code or UNKNOWN."""

    client: int
    server: int
    verb: str
    """get, get-any (resourceVersion=0), create, update, patch, apply, delete, list, list-any, list-pages, bind."""
    name: str
    begin: float
    mark: str = ""
    expected: int = 0
    """The request's resourceVersion precondition, or 0 for none."""
    end: float = 0.0
    status: int = UNKNOWN
    reason: str = ""
    seen: Seen | None = None
    items: tuple[Seen, ...] = ()
    revision: int = 0
    """For a list: its resourceVersion."""
    revisions: tuple[int, ...] = ()
    """For a paginated list: each page's resourceVersion."""

    @property
    def known(self) -> bool:
        return self.status != UNKNOWN

    def __str__(self) -> str:
        what = f"{self.verb} {self.name}".strip()
        outcome = f" -> {self.status} {self.seen.revision if self.seen else self.revision or ''}".rstrip()
        return f"client {self.client} on server {self.server}, {what} [{self.begin:.3f}..{self.end:.3f}]{outcome}"


@dataclass(frozen=True, slots=True)
class Event:
    """One watch event. `revision` is the reported revision for a BOOKMARK and the status code for an ERROR."""

    kind: str
    seen: Seen | None
    revision: int
    at: float
    initial_end: bool = False


@dataclass(slots=True)
class WatchSession:
    """One watch from its request to its end."""

    client: int
    server: int
    since: int
    """The resourceVersion it began from; 0 for a watch that sends the initial state."""
    color: str = ""
    """The value of the label `color` that it selects; empty for all."""
    begin: float = 0.0
    events: list[Event] = field(default_factory=list)
    live_at_end: bool = False
    """Whether the watch was still open after the final quiet period."""

    def __str__(self) -> str:
        chosen = f", color={self.color}" if self.color else ""
        return f"watch of client {self.client} on server {self.server} from {self.since or 'the state'}{chosen}"


@dataclass(frozen=True, slots=True)
class Stored:
    """One entry of etcd's log: what a key was set to, or that it was deleted (no mark)."""

    name: str
    revision: int
    mark: str = ""
    uid: str = ""
    color: str = ""
    parts: frozenset[str] = frozenset()
    node: str = ""
    """For a Pod: the node it is bound to."""

    @property
    def deleted(self) -> bool:
        return not self.uid


@dataclass(slots=True)
class History:
    """Everything recorded in one run."""

    operations: list[Operation] = field(default_factory=list)
    watches: list[WatchSession] = field(default_factory=list)
    log: list[Stored] = field(default_factory=list)
    """etcd's own log, in revision order."""
    trouble: list[str] = field(default_factory=list)
    """The injected faults, for the report."""
