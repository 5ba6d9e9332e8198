"""Backoff for drift correction when a client in the member keeps changing the same field. Pure."""

from dataclasses import dataclass

from cluster.waiting import backoff_delay

IMMEDIATE_CORRECTIONS = 5
"""Number of corrections of one field that are made without delay."""
FIRST_PAUSE, LONGEST_PAUSE = 2.0, 300.0  # seconds; doubles with each correction
RESET_SECONDS = 120.0  # seconds without drift after which the backoff resets


@dataclass(frozen=True, slots=True)
class DriftBackoff:
    field: str
    corrections: int
    until: float
    """Clock time at which the next correction is allowed."""


def after_correction(before: DriftBackoff | None, field: str, now: float) -> DriftBackoff:
    """Return the backoff state after one more correction."""
    if before is None or before.field != field or now > before.until + RESET_SECONDS:
        return DriftBackoff(field, 1, now)
    count = before.corrections + 1
    pause = backoff_delay(count - IMMEDIATE_CORRECTIONS + 1, FIRST_PAUSE, LONGEST_PAUSE)
    return DriftBackoff(field, count, now + pause)


def message(drift: DriftBackoff, owners: str) -> str:
    by_whom = f"by {owners} " if owners else ""
    return (
        f"{drift.field} is repeatedly changed {by_whom}in the cluster and was reverted {drift.corrections} times; "
        "corrections are now backing off. Set the value with an override, or remove the field from the template"
    )
