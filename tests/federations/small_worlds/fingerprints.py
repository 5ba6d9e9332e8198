"""What tells two states of a small world apart. The search visits only one of those that have the same fingerprint."""

from federation.api.records.operation import Operation, Result
from tests.federations.small_worlds.clock import TICK, text_of
from tests.federations.small_worlds.federation import ACCEPTED_LOSS, Federation, Namespace
from tests.federations.small_worlds.worlds import (
    WEST,
)


def fingerprint_of(federation: Federation) -> tuple:
    """Return all but the names and the exact times."""
    turn, switched = federation.turn, federation.switched
    return (
        tuple(site.fingerprint(federation.now) for site in federation.sites.values()),
        tuple(_knowledge_of(own, federation) for own in federation.namespaces.values()),
        tuple(_progress_of(part) for operation in federation.operations for part in operation.parts()),
        tuple(tuple(each.failures) for each in federation.findings.values() if each.failures),
        tuple((each.spec.target, each.status.result) for each in federation.turn_operations.values()),
        turn and (turn.phase, bool(turn.failure), turn.is_moving, bool(turn.message)),
        bool(switched and switched.status.result != Result.SUCCEEDED and not federation.sites[WEST].can_become_ready),
        (federation.has_bucket, federation.has_unmarked_writes, federation.wants_turn),
    )


def _knowledge_of(own: Namespace, federation: Federation) -> tuple:
    state, copied = own.state, own.copy is not None and own.copy.origin == own.state.origin
    age = copied and federation.now - federation.seconds_of(own.copy.time)
    nodes = tuple(
        (
            node.name,
            bool(node.answered),
            node.since == text_of(federation.now),
            node.since == text_of(federation.now - TICK),
        )
        for node in state.dead_nodes
    )
    return (
        (state.cluster, state.stopped, state.is_incomplete, state.was_serving, bool(state.unmerged), nodes),
        (bool(state.missing_nodes), bool(state.operation), bool(state.outage), _holds_of(state.holds)),
        (own.source is not None and own.source.origin == state.origin, copied, age > ACCEPTED_LOSS),
        (state.backup and state.backup.origin == state.origin, tuple(each.ready for each in own.workloads)),
        own.guard.fingerprint(federation.now),
    )


def _holds_of(holds) -> tuple:
    return tuple((hold.reason, bool(hold.until), hold.command) for hold in holds)


def _progress_of(part: Operation) -> tuple:
    spec, status, order = part.spec, part.status, part.status.order
    return (
        (spec.type, spec.target, spec.waive, spec.cancel, bool(spec.backup), status.stage, status.target),
        (status.is_decided, status.is_group_fenced, status.is_source_stopped, status.dead_nodes, status.skipped),
        (bool(status.final_backup), bool(status.final_copy), status.choice and status.choice.source, status.attempts),
        (order.stops_application, order.stopped, bool(order.restore), order.switch and order.switch.cluster),
        _holds_of(status.holds),
    )
