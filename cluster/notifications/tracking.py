"""Follows problems from pass to pass: since when each exists, which one explains it, and when it is shown. Pure."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from cluster.machinery.timestamps import format_time, from_unix, parse_time
from cluster.problems import Findings, Problem, Ref, Severity, most_urgent_first

QUIET_SECONDS = 30.0
"""A problem that returns within this time is the same one, so that a flapping problem is one message."""
_NAMED = 5
"""How many of the objects that a problem affects its message names."""


class Seen(NamedTuple):
    """Times are in seconds since the epoch."""

    found: Problem
    """As its check has returned it."""
    since: float
    last_seen: float
    explained_at: float = 0.0
    """Its grace and its delay begin again when its cause ends, because an application needs time to recover."""
    shown: Problem | None = None
    """As the surfaces show it; None while it is within its grace. Its delay counts from its `since`."""


Tracked = Mapping[tuple[str, str, str], Seen]


def resumed(listed: Iterable[Problem], now: float) -> Tracked:
    """Return the state with which a new leader continues the list of the previous one."""
    return {
        each.key: Seen(each, parse_time(each.since).timestamp(), now, now if each.is_explained else 0.0, each)
        for each in listed
    }


def shown_in(tracked: Tracked, now: float) -> list[Problem]:
    """Return the problems that the pass at `now` has found and that are past their grace, most urgent first."""
    return most_urgent_first(seen.shown for seen in tracked.values() if seen.shown and seen.last_seen == now)


def is_due(shown: Problem, now: float) -> bool:
    """Return whether a problem that is shown is also sent."""
    return not shown.is_explained and now >= parse_time(shown.since).timestamp() + shown.delay


def advance(before: Tracked, findings: Findings, now: float) -> Tracked:
    """Return the state after a pass. A problem that returns within QUIET_SECONDS has no new grace."""
    found = {each.key: each for each in reversed(most_urgent_first(findings.problems))}
    current = {key: _continued(before.get(key), problem, now) for key, problem in reversed(found.items())}
    causes = _causes(current)
    ripe = {key for key, seen in current.items() if seen.shown or now >= _start(seen, key in causes) + seen.found.grace}
    effects: dict[tuple[str, str, str], list[Seen]] = defaultdict(list)
    for key, cause in causes.items():
        if key in ripe and (cause.key in ripe or not cause.is_planned or current[key].shown):
            effects[cause.key].append(current[key])
    after = {key: seen for key, seen in before.items() if seen.shown and now - seen.last_seen < QUIET_SECONDS}
    for key, seen in before.items():
        if seen.found.check in findings.unchecked and key not in current:
            after[key] = seen._replace(last_seen=now)
    affected = {seen.found.key for group in effects.values() for seen in group}
    for key, seen in current.items():
        problem = replace(seen.found, since=format_time(from_unix(int(seen.since))))
        explained_at = now if problem.is_explained else seen.explained_at
        if key in causes:
            shown = replace(problem, is_explained=True) if key in affected else None
            after[key] = seen._replace(explained_at=now, shown=shown)
        elif key in ripe or (key in effects and not problem.is_planned):
            after[key] = seen._replace(
                explained_at=explained_at, shown=_with_effects(problem, seen, effects.get(key, ()))
            )
        else:
            after[key] = seen._replace(explained_at=explained_at)
    return after


def _continued(earlier: Seen | None, problem: Problem, now: float) -> Seen:
    """Return the entry of a problem that was found. Its start never moves forward, as those of a crash loop do."""
    stated = min(now, parse_time(problem.since).timestamp()) if problem.since else None
    if earlier is None:
        return Seen(problem, stated or now, now)
    since = earlier.since if earlier.shown else min(earlier.since, stated or now)
    return earlier._replace(found=problem, since=since, last_seen=now)


def _start(seen: Seen, is_explained: bool = False) -> float:
    return seen.since if is_explained or seen.found.is_explained else max(seen.since, seen.explained_at)


def _due(seen: Seen, is_explained: bool = False) -> float:
    return _start(seen, is_explained) + max(seen.found.grace, seen.found.delay)


def _causes(current: Tracked) -> dict[tuple[str, str, str], Problem]:
    """Return the first cause of each problem that has one. `current` has the most urgent problems first."""
    about: dict[Ref | None, Problem] = {}
    for seen in current.values():
        each = seen.found
        if each.about and (each.severity is Severity.CRITICAL or each.is_planned or each.can_explain):
            about.setdefault(each.about, each)
    causes = {}
    for key, seen in current.items():
        chain = [seen.found]
        while (cause := about.get(chain[-1].caused_by)) is not None and cause not in chain:
            chain.append(cause)
        if chain[1:] and cause in (None, chain[-1]):  # problems that name each other explain nothing
            causes[key] = chain[-1]
    return causes


def _with_effects(problem: Problem, seen: Seen, effects: Sequence[Seen]) -> Problem:
    """Return the problem with the objects that it affects, and as urgent as the most urgent of them."""
    urgent = [each for each in effects if each.found.severity is Severity.CRITICAL and not problem.is_planned]
    due = min([_due(seen), *(_due(each, is_explained=True) for each in urgent)])
    problem = replace(problem, caused_by=None, delay=max(0.0, round(due - seen.since, 0)))
    if not effects:
        return problem
    own = problem.about.namespace if problem.about else ""
    others = most_urgent_first(sorted((each.found for each in effects), key=lambda each: each.subject))
    visible = [each for each in others if not own or (each.about and each.about.namespace == own)]
    itself = (problem.subject, f"Host {problem.about.name}" if problem.about else "")
    names = list(dict.fromkeys(each.subject for each in visible if each.subject not in itself))
    more = f" and {len(names) - _NAMED} more" if names[_NAMED:] else ""
    return replace(
        problem,
        message=f"{problem.message} It affects {', '.join(names[:_NAMED])}{more}." if names else problem.message,
        severity=min(problem.severity, others[0].severity, key=list(Severity).index),
    )
