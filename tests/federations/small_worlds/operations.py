"""
The steps of a failover, a restore and a declaration, without their requests and their loops.

Each follows its namesake in federation/applications/operations/, and takes every decision from the same pure function.
"""

import dataclasses
from collections.abc import Sequence

from msgspec.structs import replace

from cluster.data.safeguards import Safeguard
from cluster.machinery.timestamps import parse_time
from cluster.problems import Problem
from federation.api.records.operation import Operation, Stage
from federation.api.records.orders import Switch
from federation.api.records.reasons import Reason
from federation.api.records.state import Kind, Line, Place, Restore, Restored, RestoreReport
from federation.applications.decisions.availability import needs_failover, why_not_started
from federation.applications.decisions.places import Findings
from federation.applications.decisions.situation import Inspection
from federation.applications.operations import handover
from federation.applications.operations.attempts import FAILED, after_failure, next_attempt
from federation.applications.operations.decider import Decider
from federation.applications.operations.from_standby import restored_from
from federation.applications.operations.joint_choice import STAYS, as_group, decide_together, has_better_target
from federation.applications.operations.losses import restored_from_backup, without_claims
from federation.applications.operations.steps import START_TIME
from federation.applications.operations.table import DONE, Event, Outcome
from tests.federations.small_worlds.clock import text_of, time_of
from tests.federations.small_worlds.federation import Federation

_SAVING = (Stage.STOPPING, Stage.BACKING_UP)
_FORWARD = (Event.DONE, Event.SOURCE_READY, Event.ABANDONED)
_RESTORE_FAILS = Problem(Reason.RESTORE_FAILED, "the restore makes no progress")
_NO_ANSWER = Problem(Reason.STANDBY_NOT_CHECKED, "the cluster does not answer")


class Progress:
    """One operation during one step. A step returns None while it has to wait."""

    def __init__(self, federation: Federation, operation: Operation) -> None:
        self.federation, self.operation = federation, operation
        self.names = [part.namespace for part in operation.parts()]

    def part(self, name: str) -> Operation:
        return self.operation.parts()[self.names.index(name)]

    def save(self, name: str, **fields) -> None:
        status, whole = replace(self.part(name).status, **fields), self.operation.status
        self.operation = replace(
            self.operation, status=status if name == self.names[0] else whole.with_part(name, status)
        )
        self.federation.store(self.operation)

    def order(self, name: str, **fields) -> None:
        self.save(name, order=replace(self.part(name).status.order, **fields))

    def _has_timed_out(self, name: str) -> bool:
        """Return whether a step has been stuck for five minutes."""
        findings = self.federation.findings.setdefault(
            (self.operation.uid, f"{name} {self.operation.status.stage}"), Findings()
        )
        findings.waiting_since = findings.waiting_since or time_of(self.federation.now)
        return (time_of(self.federation.now) - findings.waiting_since).total_seconds() >= 300

    def lock(self) -> Outcome:
        for name in self.names:
            self.order(name, schedules=(name,))
        self.federation.control()
        states = [self.federation.namespaces[name].state for name in self.names]
        is_owner = all(state.operation.uid == self.operation.uid for state in states)
        is_current = all(
            state.origin in self.part(name).spec.replaces for name, state in zip(self.names, states, strict=True)
        )
        return DONE if is_owner and is_current else Outcome(Event.FAILED, "another operation has the data")


class Replacing(Progress):
    def step(self) -> Outcome | None:
        self._known = {part.situation.key.namespace: part for part in self.federation.parts()}
        self._findings = {name: self._survey(name) for name in self.names}
        match self.operation.status.stage:
            case Stage.PLANNING:
                return self._plan()
            case Stage.WAITING:
                return self._wait()
            case Stage.STOPPING:
                return self._together(self._stop)
            case Stage.BACKING_UP:
                return self._together(self._save_last_writes)
            case Stage.RESTORING:
                return self._restore()
            case Stage.SWITCHING:
                return self._switch()
            case _:
                return self._start()

    def _survey(self, name: str) -> Findings:
        federation, (state, situation) = self.federation, self._known[name]
        findings = federation.findings.setdefault((self.operation.uid, name), Findings())
        findings.last_healthy = findings.last_healthy | dict.fromkeys(situation.healthy, situation.now)
        findings.standbys = {key: None if site.responds else _NO_ANSWER for key, site in federation.sites.items()}
        if federation.has_bucket:
            findings.failures = {
                key: each for key, each in findings.failures.items() if not federation.sites[key[1]].is_whole
            }
        other, copy = federation.other_than(state.cluster), federation.namespaces[name].copy
        why = f"node {min(other.dead)} is not ready" if other.dead else ""
        found = (copy, why) if copy is not None and copy.origin == state.origin else None
        findings.copies = {other.name: found} if other.responds and situation.warm_standby else {}
        return findings

    def _decider(self, name: str) -> Decider:
        deciders = [Decider(self.part(each), *self._known[each], self._findings[each]) for each in self.names]
        own, status = deciders[self.names.index(name)], self.part(name).status
        if not deciders[1:]:
            return own
        target = "" if status.stage in (Stage.PLANNING, Stage.WAITING) else status.target
        return dataclasses.replace(as_group(own, deciders), group_target=target)

    def _active(self) -> list[str]:
        return [name for name in self.names if self.operation.status.stage not in self.part(name).status.skipped]

    def _together(self, step) -> Outcome | None:
        return _combined([step(self._decider(name), name) for name in self._active()])

    def _plan(self) -> Outcome | None:
        for name in self.names:
            if why := self._decider(name).objection():
                return Outcome(Event.FAILED, why)
        for state, _ in self._known.values():
            owner = next(
                (each for each in self.federation.operations if state.operation and each.uid == state.operation.uid),
                None,
            )
            if owner is not None and owner.uid != self.operation.uid and handover.may_cancel(self.operation, state):
                self.federation.cancel(owner)
                return None
        for name, (state, _) in self._known.items():
            if name in self.names:
                self.save(name, source=state.cluster, target=self.operation.spec.target)
        return self.lock()

    def forget_choice(self) -> None:
        for name in self.names:
            self.order(name, restore=None, final_backup="", stops_application=False)
            self.save(name, is_source_stopped=False, dead_nodes=(), final_backup="", final_copy="", is_decided=False)
            self.save(name, is_group_fenced=False, skipped=())

    def _wait(self) -> Outcome | None:
        decided = decide_together([self._decider(name) for name in self.names])
        for name, (decider, verdict) in zip(self.names, decided, strict=True):
            self.save(name, **handover.contact_with_source(decider, verdict)._asdict())
            self.save(name, holds=(verdict,) if isinstance(verdict, Problem) else ())
        verdicts = [verdict for _, verdict in decided]
        if ends := [each for each in verdicts if isinstance(each, Outcome) and each.event not in _FORWARD]:
            return ends[0]
        if any(isinstance(verdict, Problem) for verdict in verdicts):
            return None
        return _combined([self._begin(name, *each) for name, each in zip(self.names, decided, strict=True)])

    def _begin(self, name: str, decider: Decider, verdict: Place | Outcome) -> Outcome:
        if isinstance(verdict, Place):
            dead_nodes = decider.state.unready_nodes if decider.state.stranded_claims else ()
            self.save(name, choice=verdict, target=verdict.cluster, dead_nodes=dead_nodes)
            return Outcome(Event.SOURCE_READY)
        if decider.group_target:
            skipped = {DONE: _SAVING, STAYS: (*_SAVING, Stage.RESTORING, Stage.SWITCHING)}.get(verdict, ())
            self.save(name, target=decider.group_target, skipped=skipped)
        return Outcome(verdict.event)

    def _stop(self, decider: Decider, name: str) -> Outcome | None:
        federation, status = self.federation, decider.operation.status
        if not status.order.stops_application:
            self.order(name, stops_application=True)
            if revocation := handover.revocation_while_stopping(decider):
                self.save(name, **revocation._asdict())
            return None
        site = federation.sites[decider.state.cluster]
        is_unreachable = not site.silent_writers(name).issubset(status.dead_nodes)
        has_ended = site.responds and name in site.stopped and not (site.has_pods(name) or is_unreachable)
        outcome = handover.without_source(decider)
        if outcome is None and decider.state.stopped and (has_ended or decider.is_stopped_by_fencing):
            if not (status.dead_nodes or status.is_source_stopped):
                self.save(name, is_source_stopped=True, last_contact=text_of(federation.now))
            return DONE
        if outcome is None and self._has_timed_out(name):
            outcome = handover.after_failed_handover(decider, "the Pods do not end")
        if outcome is not None and outcome.event is Event.ABANDONED and self.names[1:]:
            self.save(name, skipped=_SAVING)
        return outcome

    def _save_last_writes(self, decider: Decider, name: str) -> Outcome | None:
        status, federation = decider.operation.status, self.federation
        choice, is_partial = status.choice, bool(status.dead_nodes and status.choice)
        is_needless = (
            decider.operation.goes_back if is_partial else decider.state.is_stateless or not status.is_source_stopped
        )
        if is_needless or decider.situation.has_lost_claims(decider.state) or status.final_backup or status.final_copy:
            return DONE
        if outcome := handover.without_source(decider):
            return outcome
        if choice is not None and (choice.source == Kind.COPY if is_partial else choice.uses_copy):
            if copy := federation.take_copy(name):
                self.save(name, final_copy=copy.name * is_partial)
                return DONE
        elif backup := federation.take_backup(name, self.operation.uid):
            self.order(name, final_backup=backup.request)
            if backup.earlier and not (
                is_partial or decider.waives(Safeguard.LAST_WRITES) or decider.operation.goes_back
            ):
                return Outcome(Event.FAILED, "the last backup could not read a claim")
            self.save(name, final_backup="" if is_partial else backup.name)
            return DONE
        if not self._has_timed_out(name):
            return None
        outcome = handover.after_failed_handover(decider, "the last writes cannot be saved")
        if outcome.event is Event.ABANDONED and not is_partial and choice is not None and choice.uses_copy:
            self.save(name, choice=None)
        return outcome

    def _restore(self) -> Outcome | None:
        results = {name: self._prepare(self._decider(name), name) for name in self._active()}
        if ends := [each for each in results.values() if isinstance(each, Outcome)]:
            return ends[0]
        holds = {name: each for name, each in results.items() if not isinstance(each, Restored)}
        for name in results.keys() - holds.keys():
            decider = self._decider(name)
            if not decider.operation.status.is_source_stopped:
                holds |= {name: hold} if (hold := decider.before_exceeding_loss(results[name].age_seconds)) else {}
        is_late = bool(holds)
        for name in sorted(results.keys() - holds.keys()):
            decider = self._decider(name)
            if is_late:
                holds[name] = Problem(Reason.GROUP_WAITS, "another namespace cannot switch yet")
            elif not decider.operation.status.is_source_stopped:
                self.save(name, **handover.revocation_before_switch(decider)._asdict())
                holds |= {name: hold} if (hold := decider.gate(switching=True)) else {}
        for name, restored in results.items():
            self.save(name, holds=(holds[name],) if holds.get(name) else (), restored=None if holds else restored)
        return None if holds else DONE

    def _prepare(self, decider: Decider, name: str) -> Restored | Outcome | Problem | None:
        """Return what the chosen place loses, once the target has its data."""
        federation, status, state = self.federation, decider.operation.status, decider.state
        place = decider.interruption() or decider.why_back() or decider.choose()
        is_stuck = isinstance(place, Problem) or (isinstance(place, Place) and place.obstacle)
        if is_stuck and has_better_target(decider):
            return Outcome(Event.HELD)
        if not isinstance(place, Place):
            if isinstance(place, Problem) and place.reason == Reason.LOSES_MORE:
                decider.findings.waiting_since = decider.findings.waiting_since or decider.situation.now
            return place
        choice = status.choice if decider.has_last_writes else place
        self.save(name, choice=choice, target=place.cluster, is_decided=handover.is_decided_immediately(decider, place))
        newest = federation.namespaces[name].backup
        decider, target, backup = self._decider(name), federation.sites[place.cluster], state.backup
        backup = newest if decider.operation.backup or (state.is_stateless and not backup) else backup
        self.save(name, backup=backup)
        if state.is_stateless:
            return without_claims(decider, backup)
        if place.source == Kind.COPY and (found := decider.findings.copies.get(place.cluster)):
            return restored_from(decider, place, found[0], backup, Inspection())
        if status.order.restore is None or status.order.restore.cluster != place.cluster:
            self.order(name, restore=next_attempt(decider, place.cluster, decider.known_backup))
            return None
        if target.responds and target.noticed_dead and self._active() == self.names:
            target.dead = target.noticed_dead = frozenset()  # all new volumes are on a node that is ready
        if not (target.is_whole and federation.has_bucket):
            failing = [target.name] if federation.has_bucket else federation.sites
            if self._has_timed_out(name):
                decider.findings.failures = decider.findings.failures | {
                    (Kind.BACKUP, each): _RESTORE_FAILS for each in failing
                }
            return place.obstacle
        if backup is None:
            line = Line(newest.origin, backup=newest.name)
            report = RestoreReport(status.order.restore.origin, FAILED, Reason.NO_BACKUP, current_line=line)
            if not isinstance(verdict := after_failure(decider, status.order.restore, report, None), Restore):
                return verdict
            self.save(name, backup=(backup := newest))
        restored = restored_from_backup(decider, RestoreReport(status.order.restore.origin), backup)
        hold = decider.before_losing_more(backup.time, backup.name) if isinstance(restored, Restored) else None
        if hold is not None:
            decider.findings.waiting_since = decider.findings.waiting_since or decider.situation.now
        return hold or restored

    def _switch(self) -> Outcome | None:
        for name in self.names:
            if outcome := handover.instead_of_switch(self._decider(name)):
                return outcome
        proofs = {name: self._decider(name).proof() for name in self._active()}
        for name, proof in proofs.items():
            self.save(name, holds=(proof,) if isinstance(proof, Problem) else ())
        if any(isinstance(proof, Problem) for proof in proofs.values()):
            return None
        for name, proof in proofs.items():
            status = self.part(name).status
            self.order(name, switch=Switch(status.target, proof, status.restored, status.backup, number=1))
        for name in self.names:
            self.save(name, switch_time=text_of(self.federation.now))
        self.federation.control()
        return DONE

    def _start(self) -> Outcome | None:
        until, is_ready = parse_time(self.operation.status.switch_time) + START_TIME, True
        for name in self.names:
            state, situation = self._known[name]
            why = why_not_started(state, situation)
            if why and (situation.now > until or needs_failover(state, situation)):
                return Outcome(Event.FAILED, why)
            self.save(name, holds=(Problem(Reason.STARTING, why, until=until.isoformat()),) if why else ())
            is_ready &= not why
        return DONE if is_ready else None


def _combined(outcomes: Sequence[Outcome | None]) -> Outcome | None:
    if elsewhere := [each for each in outcomes if each is not None and each.event not in _FORWARD]:
        return elsewhere[0]
    if None in outcomes:
        return None
    if len(outcomes) == 1:
        return outcomes[0]
    return Outcome(Event.SOURCE_READY) if any(each.event is Event.SOURCE_READY for each in outcomes) else DONE
