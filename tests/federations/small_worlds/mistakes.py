"""Mistakes that the decisions once had, each with the world in which the search has to find it."""

import contextlib
from collections.abc import Callable
from typing import NamedTuple
from unittest import mock

from cluster.data.safeguards import Proof
from federation.api.records.operation import Type
from federation.applications.controller import prediction
from federation.applications.decisions import gate
from federation.applications.fencing import withdrawal
from federation.applications.operations import handover
from federation.applications.operations.decider import Decider
from federation.applications.standby import room
from federation.controller_manager.maintenance import decisions as maintenance
from federation.controller_manager.maintenance.applications import Application
from tests.federations.small_worlds import search
from tests.federations.small_worlds.worlds import worlds

_DATABASE = "StatefulSet:db/db@second"


class Mistake(NamedTuple):
    world: str
    rule: str
    patches: tuple[tuple[object, str, Callable | property], ...]
    deep: bool = False

    def history(self) -> str:
        """Put the mistake back, and return the history that breaks its rule, or an empty string."""
        with contextlib.ExitStack() as exits:
            for patch in self.patches:
                exits.enter_context(mock.patch.object(*patch))
            return search.Search(worlds()[self.world], deep=self.deep).run(self.rule).violations.get(self.rule, "")


def _cancels_only_moves(operation, facts, must_cancel=maintenance.must_cancel):
    return operation.spec.type == Type.MOVE and must_cancel(operation, facts)


def _returns_only_if_healthy(application, target="", *, is_return=False, why_immovable=Application.why_immovable):
    return why_immovable(application, target)


def _room_for_each(site, arriving, source, standby, lack_of_room=room.lack_of_room):
    return next(
        filter(None, (lack_of_room(site, {key: pods}, source, standby) for key, pods in arriving.items())), None
    )


def _master_for_each(parts, without_only_master=prediction._without_only_master):
    def without_probes(part):
        source = part.situation.source(part.state)
        has_need = any(node.name == source.only_master for node in source.needed_nodes)
        return without_only_master([part])[0] if has_need else prediction._without_site(part, part.state.cluster)

    return list(map(without_probes, parts))


def _revokes_when_back(replacement, evidence, signs, must_revoke=withdrawal.must_revoke):
    return must_revoke(replacement, evidence, signs._replace(has_dead_nodes=True))


MISTAKES = {
    "a rollback does not wait for the target's lease": Mistake(
        f"{_DATABASE} unpublished three-masters warm",
        search.TWO_WRITERS,
        ((gate, "proof_of_rollback", lambda *_, **__: Proof.STOPPED),),
        deep=True,
    ),
    "the lease of a namespace without Pods counts": Mistake(
        f"{_DATABASE} Deployment:web/web@none unpublished three-masters warm",
        search.STOPPED,
        ((Decider, "shows_group_down", Decider.has_lost_lease),),
    ),
    "one answered probe counts for ever": Mistake(
        f"{_DATABASE} firewalled three-masters warm",
        search.STOPPED,
        ((withdrawal, "is_recent_answer", lambda *_: True),),
    ),
    "a turn rolls back only a move": Mistake(
        "RuledDatabase:db/db@second published three-masters broken",
        search.LEFT_DOWN,
        ((maintenance, "must_cancel", _cancels_only_moves), (Application, "why_immovable", _returns_only_if_healthy)),
    ),
    "each application has the standby to itself": Mistake(
        f"{_DATABASE} published three-masters small", search.FALSE_PROMISE, ((room, "lack_of_room", _room_for_each),)
    ),
    "fencing stops no operator for another namespace": Mistake(
        "Database:db/db@second StatefulSet:web/web@first unpublished three-masters warm",
        search.FALSE_PROMISE,
        ((Decider, "must_be_fenced", False), (prediction, "_waits_after_losses", lambda *_: iter(()))),
    ),
    "the only master matters only to its own namespace": Mistake(
        "StatefulSet:db/db@first StatefulSet:web/web@second published one-master warm",
        search.FALSE_PROMISE,
        ((prediction, "_without_only_master", _master_for_each),),
    ),
    "a cluster that has returned loses its lease": Mistake(
        f"{_DATABASE} unpublished three-masters warm",
        search.STOPPED,
        ((withdrawal, "must_revoke", _revokes_when_back),),
        deep=True,
    ),
    "a switch that waits for a proof cannot be canceled": Mistake(
        "Database:db/db@second unpublished three-masters warm",
        search.NO_ADVICE,
        ((handover, "instead_of_switch", lambda _: None),),
        deep=True,
    ),
}
