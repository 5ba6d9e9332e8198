"""Decides what can wait when many applications have the same work. Pure. See decisions/0057-a-site-is-one-event.md."""

from federation.api.records.operation import Operation, Type
from federation.api.records.orders import Order
from federation.api.records.state import DataState

LONGEST_PAUSE = 5.0  # seconds
_SECONDS_PER_APPLICATION = 0.2


def shared_pause(applications: int) -> float:
    """Return the seconds between repetitions of a step that this many applications repeat. A single one has none."""
    return min(LONGEST_PAUSE, _SECONDS_PER_APPLICATION * max(0, applications - 1))


def has_carried_out(state: DataState, operation: Operation) -> bool:
    """
    Return whether the operation is a failover that waits for no change of the state.

    A new decision would then only show its progress. Restores from a backup, groups and replicas exchange more than the
    lock and the switch with the application's controller, so they never count.
    """
    owner, status, order = state.operation, operation.status, operation.status.order
    if operation.spec.type != Type.FAILOVER or owner is None or owner.uid != operation.uid or owner.is_void:
        return False
    if state.group or state.replicas or state.stale_claims or state.restore or state.stopped:
        return False
    if order != Order(order.schedules, switch=order.switch):
        return False
    if order.switch is not None:
        return order.switch.number <= owner.switches
    # Only a decision before the switch records when the outage began.
    return state.measurements is None or status.last_contact in ("", state.measurements.down_since)
