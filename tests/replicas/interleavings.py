"""
Every interleaving of the steps that renew a lease, promote a replica and switch a volume, for one volume on two nodes.

Any step may wait for any time, which stands for all delays and partitions. The controller may believe anything about
the nodes, and a Pod writes whenever its node would let it. The decisions are the real ones, and the steps repeat the
order of those in replica_renewal.py, takeover.py and copying.py.
"""

import contextlib
import datetime as dt
import functools
from collections import deque
from collections.abc import Iterator
from typing import NamedTuple

from msgspec.structs import replace

from cluster.api.storage.local_volumes import Role
from cluster.api.storage.replicas import RENEWAL, Record, Term
from cluster.data.leases.fences import fence_for
from cluster.data.leases.lease import Lease
from cluster.data.leases.promises import Promises, after_mark
from cluster.data.leases.timers import SHORT_MARK
from cluster.data.replicas import decision, takeover
from cluster.data.replicas.decision import Action
from cluster.data.replicas.facts import LEASE_WAIT, Facts, NodeFacts
from cluster.data.replicas.groups import Group, Member
from cluster.data.replicas.records import _places
from cluster.machinery.status_errors import ApiError
from tests.replicas.disks import Copy, Directory, Disk

TWO_WRITERS = "there are two writers"
LOST_WRITE = "a switch leaves a write behind"
SOURCE, WITNESS, VOLUME = "source", "witness", "volume"
LONG_AGO = LEASE_WAIT
"""No decision tells longer times apart."""
_NOW = dt.datetime(2027, 1, 2, tzinfo=dt.UTC)
_CLAIM = {"metadata": {"namespace": "shop", "name": "data"}}
_POD = {"metadata": {"uid": "1", "ownerReferences": [{"controller": True}]}, "spec": {"nodeName": SOURCE}}
_MARK = "mark"
_PREPARE = ("list", "revise", "open", "demote")
_STEPS = {
    Action.COPY: _PREPARE,
    Action.SWITCH: (*_PREPARE, "close", "send", "promote", "hand_over"),
    Action.PROMOTE: ("ask_witness", "read_node", "demote", "promote", "record_promotion"),
}
_CHANGES = {"revise", "open", "close", "promote", "hand_over", "record_promotion"}


class Bounds(NamedTuple):
    beliefs: tuple[str, ...]
    """What the controller may take the nodes for: `healthy`, `witness down`, `drained` or `silent`."""
    terms: int = 1
    revisions: int = 0
    tick: int = LEASE_WAIT
    has_slow_renewals: bool = True
    """Otherwise no other step comes between those of a renewal."""
    has_promises: bool = True
    """Otherwise the witness reads the record only for a promotion, and only the API confirms the lease."""


class Job(NamedTuple):
    steps: tuple[str, ...]
    record: Record
    waited: int = 0
    silence: float | None = None
    knows_mark: bool = False
    has_token: bool = False
    has_last_copy: bool = True


class Renewal(NamedTuple):
    """One that is on its way."""

    age: int
    is_answered: bool = False
    term: Term | None = None


class State(NamedTuple):
    """Each time is an age in seconds."""

    record: Record = Record(node=SOURCE, replica=WITNESS, others=(WITNESS,))
    terms: int = 0
    mark: int | None = None
    # The source.
    term: Term | None = None
    confirmed: int = LONG_AGO
    in_api: Renewal | None = None
    with_witness: Renewal | None = None
    role: Role = Role.ACTIVE
    is_ahead: bool = True
    """It has writes that the last copy lacks."""
    # The witness.
    witnessed: tuple[Term, ...] = ()
    started: int = LONG_AGO
    promised: int | None = None
    knows_mark: bool = False
    """A request has named the mark that the Node has."""
    replica_role: Role = Role.REPLICA
    has_last_copy: bool = False
    """Its files are those of the last copy."""
    # The controller.
    job: Job | None = None
    late: Job | None = None
    """One that has ended, or whose leader has, while its request was on its way."""


Steps = Iterator[tuple[str, State]]


@functools.cache
def _is_valid(term: Term, confirmed: int) -> bool:
    lease = Lease(fence_for(term))
    lease.confirm(100.0 - confirmed)
    return lease.is_valid(100.0)


def _could_write(state: State) -> bool:
    return state.role is Role.ACTIVE and (state.term is None or _is_valid(state.term, state.confirmed))


def _promises(state: State) -> Promises:
    times = [-state.started]
    promises = Promises(lambda: times[-1])
    promises.follow(WITNESS, [replace(term, is_revoked=False) for term in state.witnessed])
    if state.promised is not None:
        times.append(-state.promised)
        promises.give(SOURCE, [after_mark(name, _MARK * state.knows_mark) for name in promises.terms])
    times.append(0)
    promises.terms = {term.name: term for term in state.witnessed}
    return promises


@functools.cache
def _role_after(role: Role, request: str, *, is_current: bool = True, has_last_copy: bool = True) -> Role | None:
    """Return None if the kubelet refuses. The request's token or copy `is_current`, or is an earlier one."""
    disk, name = Disk(lambda _: False), "last" if is_current else "earlier"
    copies, unchanged = dict.fromkeys(("earlier", "last"), Copy("", ())), {"last" if has_last_copy else "earlier"}
    disk.directories[VOLUME] = Directory(role, "last", (), copies, unchanged)
    parts = ["copies", name, request] if request == "promote" else [request]
    with contextlib.suppress(ApiError):
        disk.answer("PUT", ["volumes", VOLUME, *parts], {"token": name})
        return disk.directories[VOLUME].role
    return None


@functools.cache
def _decide(record: Record, belief: str, enforced: str, terms: int) -> tuple[Record, Action]:
    silence = 60.0 * (belief == "silent")
    source = NodeFacts(
        name=SOURCE,
        is_cordoned=belief == "drained",
        has_answered=not silence,
        unanswered=silence,
        enforced={enforced: ""},
    )
    nodes = {SOURCE: source, WITNESS: NodeFacts(name=WITNESS, is_ready=belief != "witness down")}
    nodes[WITNESS].silences.update({term.name: silence for term in record.terms})
    facts = Facts(
        now=_NOW,
        node=nodes.__getitem__,
        nodes=lambda: list(nodes.values()),
        obstacle=lambda _: "",
        complete_until=_NOW,
        new_term=f"replica-{SHORT_MARK}{terms}",
    )
    group = Group((Member(VOLUME, record, {}, _CLAIM, [] if belief == "drained" else [_POD]),))
    decided = decision.decide(group, facts)
    return decided.records[VOLUME], decided.action


class Search:
    """Call `run`, and read `violations`."""

    def __init__(self, bounds: Bounds) -> None:
        self._bounds = bounds
        self.causes: dict[State, tuple[State | None, str]] = {State(): (None, "")}
        self.violations: dict[str, str] = {}
        """For the first broken rule, one of the shortest histories that break it."""
        self.endings: set[str] = set()
        """The steps with which the volume has moved."""

    def run(self) -> "Search":
        pending = deque(self.causes)
        while pending and not self.violations:
            before = pending.popleft()
            for name, after in self._steps(before):
                state = after._replace(is_ahead=True) if not after.is_ahead and _could_write(after) else after
                if state not in self.causes:
                    self.causes[state] = before, name
                    self._check(before, name, state)
                    pending.append(state)
        return self

    def _check(self, before: State, name: str, state: State) -> None:
        if state.record.node == SOURCE:
            return
        if before.record.node == SOURCE:
            self.endings.add(name)
        if name.endswith("hand_over") and (state.is_ahead or not state.has_last_copy):
            self._report(LOST_WRITE, state)
        elif _could_write(state):
            self._report(TWO_WRITERS, state)

    def _report(self, rule: str, state: State) -> None:
        names = []
        while (cause := self.causes[state])[0] is not None:
            names.insert(0, cause[1])
            state = cause[0]
        self.violations[rule] = "\n  ".join((rule, *names))

    def _steps(self, state: State) -> Steps:
        if self._bounds.terms:
            yield "time passes", self._later(state)
            yield from self._renewals(state)
            yield from self._witness(state) if self._bounds.has_promises else ()
        if state.late is not None:
            yield f"late {state.late.steps[0]}", self._run(state._replace(late=None), state.late)[0]
        if state.job is not None:
            after, job = self._run(state, state.job)
            yield state.job.steps[0], after._replace(job=job)
            is_sending = state.job.steps[0] in _CHANGES
            yield "the job ends", state._replace(job=None, late=state.job if is_sending else state.late)
        if state.record.node == SOURCE:
            yield from self._decisions(state)
        elif state.record.terms:
            yield "the former node is settled", self.settle(state)

    def _later(self, state: State) -> State:
        def older(age: int | None) -> int | None:
            return None if age is None else min(age + self._bounds.tick, LONG_AGO)

        ages = {name: older(getattr(state, name)) for name in ("mark", "confirmed", "started", "promised")}
        for name in ("in_api", "with_witness"):
            if (renewal := getattr(state, name)) is not None:
                ages[name] = renewal._replace(age=older(renewal.age))
        if state.job is not None and state.job.steps[0] in ("ask_witness", "read_node"):
            ages["job"] = state.job._replace(waited=older(state.job.waited))
        return state._replace(**ages)

    # The source.

    def _renewals(self, state: State) -> Steps:
        for name, after in self._renewal_steps(state):
            pending = [after]
            while pending:
                if self._bounds.has_slow_renewals or not (pending[-1].in_api or pending[-1].with_witness):
                    yield name, pending.pop()
                else:
                    pending += [each for _, each in self._renewal_steps(pending.pop(), may_begin=False)]

    def _renewal_steps(self, state: State, *, may_begin: bool = True) -> Steps:
        """A request that arrives late confirms no more than one that is sent then, so only responses are slow."""
        stored = next((replace(term, is_enforced=False, complete_until="") for term in state.record.terms), None)
        if may_begin:
            yield "the source writes a mark", self.write_mark(state)
            yield "the source reads without a mark", state._replace(in_api=Renewal(LONG_AGO, True, stored))
            if state.term and not state.term.is_revoked and _promises(state).give(SOURCE, [state.term.name]):
                promised = state._replace(promised=0, knows_mark=state.mark is not None)
                yield "the witness promises", promised._replace(with_witness=Renewal(0, True, state.term))
        if (renewal := state.with_witness) is not None:
            yield "the promise arrives", self.confirm(state._replace(with_witness=None), renewal)
        if (renewal := state.in_api) is not None and not renewal.is_answered:
            yield "the source reads", state._replace(in_api=Renewal(renewal.age, True, stored))
        elif renewal is not None:
            after = state._replace(in_api=None)
            yield "the read confirms", self.confirm(after, renewal)
            is_known = state.term and renewal.term and state.term.name == renewal.term.name
            followed = after._replace(term=renewal.term, confirmed=state.confirmed if is_known else LONG_AGO)
            yield "the source follows the read", followed if is_known else self.confirm(followed, renewal)

    def write_mark(self, state: State) -> State:
        return _outdating(state, knows_mark=False)._replace(mark=0, knows_mark=False, in_api=Renewal(0))

    def confirm(self, state: State, renewal: Renewal) -> State:
        if renewal.term is None or renewal.term.is_revoked or renewal.term != state.term:
            return state
        return state._replace(confirmed=min(state.confirmed, renewal.age))

    # The witness.

    def _witness(self, state: State) -> Steps:
        yield "the witness reads", self._witness_reads(state)
        yield "the witness's kubelet restarts", self.restart(state)
        yield "the witness's machine restarts", self.restart(state)._replace(witnessed=())

    def restart(self, state: State) -> State:
        return state._replace(started=0, promised=None, knows_mark=False)

    def _witness_reads(self, state: State) -> State:
        promises = _promises(state)
        promises.follow(WITNESS, state.record.terms)
        terms = tuple(replace(term, is_enforced=False, complete_until="") for term in promises.terms.values())
        promised = state.promised if promises._promised else None
        return state._replace(witnessed=terms, promised=promised, knows_mark=bool(promises._marks))

    def final_silences(self, state: State) -> tuple[State, dict[str, float]]:
        state = self._witness_reads(state)
        return state, _promises(state).revoked_silences()

    # The controller.

    def _decisions(self, state: State) -> Steps:
        if self.may_remove_mark(state):
            yield "the controller removes the mark", state._replace(mark=None, knows_mark=False)
        for belief in self._bounds.beliefs:
            record, action = _decide(state.record, belief, state.term.name if state.term else "", state.terms)
            is_new = record.term is not None and state.record.term is None
            if is_new and state.terms == self._bounds.terms:
                record, is_new = record.with_term(None), False
            if record != state.record:
                yield f"the record follows {belief!r}", state._replace(record=record, terms=state.terms + is_new)
            elif state.job is None and action is Action.PROMOTE:
                record = record.with_term(replace(record.term, is_revoked=True))
                yield "the term is revoked", state._replace(record=record, job=Job(_STEPS[action], record))
            elif state.job is None and (
                action is Action.SWITCH or (action is Action.COPY and state.role is Role.CLOSED)
            ):
                yield f"a {action} begins", state._replace(job=Job(_STEPS[action], replace(record, terms=())))

    def may_remove_mark(self, state: State) -> bool:
        return state.mark is not None and state.mark >= LEASE_WAIT

    def settle(self, state: State) -> State:
        return self.close(state, Job((), state.record))[0]._replace(record=replace(state.record, terms=()))

    def _run(self, state: State, job: Job) -> tuple[State, Job | None]:
        """Take the job's next step. Each returns the state, and the job unless it has failed."""
        state, following = getattr(self, job.steps[0])(state, job._replace(steps=job.steps[1:]))
        return state, following if following and following.steps else None

    def ask_witness(self, state: State, job: Job) -> tuple[State, Job]:
        state, silences = self.final_silences(state)
        name = job.record.term.name
        return state, job._replace(silence=silences.get(name), knows_mark=after_mark(name, _MARK) in silences)

    def read_node(self, state: State, job: Job) -> tuple[State, Job]:
        name, node = job.record.term.name, {"metadata": {"annotations": {} if state.mark is None else {RENEWAL: _MARK}}}
        names = () if job.silence is None else (name, after_mark(name, _MARK)) if job.knows_mark else (name,)
        silences, job = dict.fromkeys(names, job.silence), job._replace(silence=None, knows_mark=False)
        if takeover.seconds_to_wait([name], silences, node, job.waited):
            return state, job._replace(steps=_STEPS[Action.PROMOTE])
        return state, job._replace(waited=0)

    def record_promotion(self, state: State, job: Job) -> tuple[State, None]:
        is_same = state.record == job.record
        return state._replace(record=decision.promoted(job.record, WITNESS, "then")) if is_same else state, None

    def list(self, state: State, job: Job) -> tuple[State, Job]:
        return state, job._replace(has_token=True) if state.role is Role.CLOSED else job._replace(steps=job.steps[2:])

    def revise(self, state: State, job: Job) -> tuple[State, Job | None]:
        if not _is_in_place(state, job) or state.record.revision == self._bounds.revisions:
            return state, None
        revised = replace(state.record, revision=state.record.revision + 1)
        return state._replace(record=revised), job._replace(record=replace(revised, terms=()))

    def open(self, state: State, job: Job) -> tuple[State, Job | None]:
        role = _role_after(state.role, "open", is_current=job.has_token)
        return (state._replace(role=role), job._replace(has_token=False)) if role else (state, None)

    def demote(self, state: State, job: Job) -> tuple[State, Job]:
        return state._replace(replica_role=Role.REPLICA, has_last_copy=False), job

    def close(self, state: State, job: Job) -> tuple[State, Job]:
        return _outdating(state._replace(role=_role_after(state.role, "close")), has_token=False), job

    def send(self, state: State, job: Job) -> tuple[State, Job | None]:
        if state.replica_role is not Role.REPLICA or state.role is not Role.CLOSED:
            return state, None
        return _outdating(state._replace(is_ahead=False), has_last_copy=False) if state.is_ahead else state, job

    def promote(self, state: State, job: Job) -> tuple[State, Job | None]:
        role = _role_after(
            state.replica_role, "promote", is_current=job.has_last_copy, has_last_copy=state.has_last_copy
        )
        return (state._replace(replica_role=role, has_last_copy=job.has_last_copy), job) if role else (state, None)

    def hand_over(self, state: State, job: Job) -> tuple[State, None]:
        is_same = _is_in_place(state, job)
        return state._replace(record=decision.handed_over(state.record, WITNESS)) if is_same else state, None


def _is_in_place(state: State, job: Job) -> bool:
    return _places({VOLUME: state.record}) == _places({VOLUME: job.record})


def _outdating(state: State, **knowledge: bool) -> State:
    """Return the state in which what the jobs have learned is no longer true."""
    return state._replace(
        **{name: job._replace(**knowledge) for name in ("job", "late") if (job := getattr(state, name))}
    )
