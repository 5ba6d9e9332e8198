"""The stages of a move that stop, start or switch the application, after the product's operations/moves/steps.py."""

from cluster.data.safeguards import Proof
from federation.api.records.move_request import ROLLBACK_LEAVING_DATA
from federation.api.records.operation import Stage
from federation.api.records.orders import EVERYWHERE, Stop, Switch
from federation.applications.decisions import gate
from federation.applications.operations.table import DONE, Event, Outcome
from federation.placement.waits import SLOW_MEMBER_SECONDS
from tests.federations.small_worlds.operations import Progress
from tests.federations.small_worlds.sites import Site

_FAILED = Outcome(Event.FAILED, "a cluster does not answer")


class Moving(Progress):
    def step(self) -> Outcome | None:
        spec = self.operation.spec
        self._source, self._target = self.federation.sites[spec.source], self.federation.sites[spec.target]
        match self.operation.status.stage:
            case Stage.PLANNING:
                return self._plan()
            case Stage.STOPPING:
                return self._stop_and_copy()
            case Stage.STARTING:
                return self._start_target()
            case Stage.RETURNING:
                return self._return_data()
            case Stage.UNDOING:
                return self._undo()
            case Stage.FINISHING:
                return DONE
            case _:
                return self._when_both_answer()

    def _plan(self) -> Outcome:
        is_operated = any(program.is_operated for program in self.federation.world.programs)
        if is_operated or self._when_both_answer() != DONE:
            return Outcome(Event.FAILED, "the plan has blockers")
        self.save(self.names[0], source=self._source.name, target=self._target.name)
        return self.lock()

    def _when_both_answer(self) -> Outcome | None:
        sites = self._source, self._target
        if all(site.responds and not site.dead for site in sites):
            return DONE
        return _FAILED if any(site.noticed_dead or self._is_given_up(site) for site in sites) else None

    def _is_given_up(self, site: Site) -> bool:
        return site.silent_since is not None and self.federation.now - site.silent_since >= SLOW_MEMBER_SECONDS

    def _stop_in(self, cluster: str) -> None:
        for name in self.names:
            self.order(name, stopped=(Stop("", "", (cluster,)),))

    def _has_stopped(self, site: Site) -> bool:
        return site.responds and not any(site.silent_writers(name) or site.has_pods(name) for name in self.names)

    def _stop_and_copy(self) -> Outcome | None:
        if (outcome := self._when_both_answer()) != DONE:
            return outcome
        self._stop_in(EVERYWHERE)
        if not self._has_stopped(self._source):
            return None
        self._source.unsaved -= {*self.names}
        return DONE

    @property
    def _has_handed_over(self) -> bool:
        return self.operation.status.order.switch is not None

    def _start_target(self) -> Outcome | None:
        if not self._has_handed_over:
            if (outcome := self._when_both_answer()) == DONE:
                for name in self.names:
                    self.order(name, switch=Switch(self._target.name, Proof.STOPPED, number=1))
                self._stop_in(self._source.name)
            return None if outcome == DONE else outcome
        if self._target.responds and self._target.serves(self.federation.now):
            return DONE
        return self._try_again() if self._has_timed_out(self.names[0]) else None

    def _return_data(self) -> Outcome | None:
        if not self._has_handed_over:
            return DONE
        target, leaves_data = self._target, self.operation.spec.cancel == ROLLBACK_LEAVING_DATA
        self._stop_in(EVERYWHERE)
        is_abandoned = leaves_data and target.silent_since is not None
        has_silent_writer = target.responds and bool(target.noticed_dead)
        may_run = is_abandoned or (leaves_data and has_silent_writer)
        if not (may_run or self._has_stopped(target)):
            return self._try_again() if self._has_timed_out(self.names[0]) else None
        for name in self.names:
            self.save(name, is_decided=may_run)
        if leaves_data:
            return DONE
        if self._source.responds and not self._source.dead:
            target.unsaved -= {*self.names}
            return DONE
        return self._try_again()

    def _try_again(self) -> None:
        """Count a failed attempt, after which a stage that cannot fail is repeated."""
        self.save(self.names[0], attempts=1)

    def _undo(self) -> Outcome | None:
        federation, may_run = self.federation, self.operation.status.is_decided
        evidence = [federation.namespaces[name].guard.evidence(federation.now) for name in self.names]
        if self._has_handed_over:
            if (proof := gate.proof_of_rollback(evidence, may_run=may_run)) is None:
                return None
            for name in self.names:
                is_left = self.operation.spec.cancel == ROLLBACK_LEAVING_DATA and bool(federation.world.claims_in(name))
                self.order(name, switch=Switch(self._source.name, proof, leaves_writes=is_left, number=2))
            federation.control()
        return DONE
