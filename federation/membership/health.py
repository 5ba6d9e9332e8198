"""
Derives member phases (Ready, Suspect, Unreachable) from probe results. Pure; the time is passed in.

Eviction and DNS use the same phases. Two missed probes make a member Suspect, eight seconds without a response
Unreachable, and one response Ready again. If at least half of the members (and more than one), or the last reachable
one, fail within one window, the federation considers itself isolated. Isolation ends when fewer are failing and the
rest have had the usual time to respond. Evidence or an administrator can also end it; see `lost_alone`.

A member that answers, but with a certificate error or by rejecting the credentials, is Suspect however long that lasts.
So is one that answers only the lookout of its agent.
"""

import math
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from typing import NamedTuple

PROBE_INTERVAL = 2.0
"""Seconds between probes. A probe that takes longer is a miss, and its late response still makes the member Ready."""
MISSES = 2
PROBES_UNTIL_UNREACHABLE = 3
"""So many fit into UNREACHABLE_AFTER. A busy federation sends fewer, and its own delay says nothing about a member."""
UNREACHABLE_AFTER = 7.5
"""Seconds since the last response. Just under eight, because the deciding probe is sometimes slightly early."""
WINDOW = 10.0
"""Members that fail within this many seconds count as failing together."""

PENDING, READY, SUSPECT, UNREACHABLE = "Pending", "Ready", "Suspect", "Unreachable"
LEAVING = "Leaving"
"""The phase of a member that is being unregistered. The leave procedure sets it, and nothing overrides it."""
CREDENTIALS_MISSING, CREDENTIALS_REJECTED = "CredentialsMissing", "CredentialsRejected"
CERTIFICATE_REJECTED = "CertificateRejected"
LOCKED_OUT = frozenset({CREDENTIALS_REJECTED, CERTIFICATE_REJECTED})
AGENT_DOWN = "AgentDown"
"""The reason that the agent's lookout gives."""
ANSWERED = LOCKED_OUT | {AGENT_DOWN}
"""The reasons of a miss at which a server has answered."""
AGENT_RESTARTING = "AgentRestarting"
RESTART_SECONDS = 60.0
"""How long a member is at most Suspect if it has announced a restart of its agent or of its API server."""


class Miss(NamedTuple):
    message: str
    reason: str = ""
    """Set if credentials, a certificate or an agent are at fault, so that the member itself may be healthy."""


@dataclass(frozen=True, slots=True)
class Health:
    """The health of one member. Times are seconds on a monotonic clock."""

    phase: str = PENDING
    answered: float | None = None
    """When the last successful probe was sent, or its late response came. None if there has been none since startup."""
    misses: int = 0
    since: float = 0.0
    """Start of the phase."""
    doubted: float | None = None
    """When the member stopped being Ready."""
    first_probe: float | None = None
    message: str = ""
    reason: str = ""
    """That of the last miss."""


def after_answer(health: Health, now: float) -> Health:
    since = health.since if health.phase == READY else now
    return replace(health, phase=READY, answered=now, misses=0, since=since, doubted=None, message="", reason="")


def after_miss(
    health: Health, now: float, message: str, *, reason: str = "", vouched: bool = False, least: int = MISSES
) -> Health:
    """
    Return the health after a missed probe. If other agents reach the member (`vouched`), it stays Suspect.

    For a member that has not responded since startup, time counts from the first probe, so a controller restart does
    not immediately mark it Unreachable. That phase also needs `least` misses.
    """
    first = health.first_probe if health.first_probe is not None else now
    missed = replace(health, misses=health.misses + 1, message=message, reason=reason, first_probe=first)
    last = health.answered if health.answered is not None else first
    if now - last >= UNREACHABLE_AFTER and missed.misses >= least and not vouched:
        phase = UNREACHABLE
    elif missed.misses >= MISSES and health.phase != UNREACHABLE:
        phase = SUSPECT
    else:
        return missed
    if phase == health.phase:
        return missed
    doubted = health.doubted if health.doubted is not None else now
    return replace(missed, phase=phase, since=now, doubted=doubted)


def after_lockout(health: Health, now: float, miss: Miss, *, is_confirmed_lost: bool) -> Health:
    """
    Return the health after a miss at which a server has answered.

    That ends an outage as a response does. The server may be a stranger at the address of a lost member, which only an
    administrator can tell.
    """
    if is_confirmed_lost:
        since = health.since if health.phase == UNREACHABLE else now
        return lost_alone(replace(health, phase=UNREACHABLE, since=since, message=miss.message, reason=miss.reason))
    if health.phase == READY and health.misses + 1 < MISSES:
        return replace(health, answered=now, misses=health.misses + 1, message=miss.message, reason=miss.reason)
    since = health.since if health.phase == SUSPECT else now
    return Health(SUSPECT, now, misses=1, since=since, doubted=now, message=miss.message, reason=miss.reason)


def lost_alone(health: Health) -> Health:
    """Record that an Unreachable member's outage is its own, and no sign of isolation. That lasts until it responds."""
    return replace(health, doubted=-math.inf) if health.phase == UNREACHABLE else health


@dataclass(frozen=True, slots=True)
class Isolation:
    """Whether the federation considers itself cut off from its members."""

    isolated: bool = False
    doubtful: Collection[str] = field(default_factory=frozenset)
    """The members that failed during the isolation or in the window before it."""
    since: float = 0.0
    returned: float | None = None
    """When enough members had recovered that the remaining failures alone would not imply isolation."""


def isolation_of(before: Isolation, members: Mapping[str, Health], now: float) -> Isolation:
    """Return the new isolation state. Members that failed earlier on their own affect neither its start nor its end."""
    known = {name: health for name, health in members.items() if health.phase != PENDING}
    doubtful = {name for name, health in known.items() if health.phase != READY}
    since = before.since if before.isolated else now
    silent = {name for name in doubtful if known[name].reason not in ANSWERED}
    failed_together = {name for name in silent if (known[name].doubted or now) >= since - WINDOW}
    standing = len(known) - len(doubtful - failed_together)
    is_last = standing == 1 < len(known)
    if failed_together and 2 * len(failed_together) >= standing and (len(failed_together) > 1 or is_last):
        return Isolation(True, frozenset(failed_together), since)
    returned = now if before.returned is None else before.returned
    if before.isolated and failed_together and now - returned < UNREACHABLE_AFTER:
        return Isolation(True, frozenset(failed_together), since, returned)
    return Isolation()
