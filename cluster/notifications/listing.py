"""Writes the list of problems to the API, and reads it."""

import asyncio
import contextlib
import datetime as dt
from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from cluster.api.problems.kinds import CHECKS, CLUSTER_PROBLEMS, CURRENT, PROBLEMS
from cluster.api.problems.records import object_of, place_of, problem_in, why_unknown, with_acknowledgment
from cluster.client.rest import ApiClient, get_or_none
from cluster.clock import utc_now
from cluster.machinery.objects import Key, Object, key_of, name_of
from cluster.machinery.status_errors import ApiError, NotFound
from cluster.machinery.timestamps import format_time, parse_time
from cluster.problems import Problem, Ref, most_urgent_first

RENEW_SECONDS = 15.0
MAX_IN_NAMESPACE = 100
"""The problems that are listed for one namespace, and for the cluster itself."""


class ProblemList(NamedTuple):
    problems: list[Problem]
    """Most urgent first."""
    unknown: str
    """A sentence that says why the list may lack problems; empty if it is recent and complete."""
    time: dt.datetime | None = None
    """When it was last checked."""


async def read_problems(client: ApiClient) -> ProblemList:
    """Return all problems. Raises ApiError."""
    check = await get_or_none(client, CHECKS, CURRENT)  # first, so that the problems are at least as new
    now = utc_now()
    problems = [problem_in(obj, now.date()) for obj in await _objects(client)] if check else []
    time = parse_time(check["status"]["time"]) if check else None
    return ProblemList(most_urgent_first(problems), why_unknown(check, now), time)


async def _objects(client: ApiClient) -> list[Object]:
    pages = await asyncio.gather(client.list(CLUSTER_PROBLEMS), client.list(PROBLEMS))
    return [obj for page in pages for obj in page["items"]]


def _current(checks: Sequence[Object]) -> Object | None:
    return next((check for check in checks if name_of(check) == CURRENT), None)


def within_limits(problems: Sequence[Problem]) -> list[Problem]:
    """Return the first problems of each namespace, and one that says so if there are more."""
    counts: Counter[str] = Counter()
    kept = []
    for problem in problems:
        namespace = problem.about.namespace if problem.about else ""
        counts[namespace] += 1
        if counts[namespace] <= MAX_IN_NAMESPACE:
            kept.append(problem)
        elif counts[namespace] == MAX_IN_NAMESPACE + 1:
            message = f"Only the {MAX_IN_NAMESPACE} most urgent problems are listed."
            about = Ref("Namespace", namespace, namespace) if namespace else None
            kept.append(
                Problem("TooManyProblems", message, about=about, severity=problem.severity, since=problem.since)
            )
    return kept


class Listing:
    """The objects that list the problems. It reads them again at each renewal, and so sees acknowledgments."""

    def __init__(self, client: ApiClient) -> None:
        self._client = client
        self._stored: dict[Key, Object] = {}
        self._check: Object | None = None

    async def load(self) -> list[Problem]:
        """Read the objects, and return their problems. Raises ApiError."""
        await self._read()
        return [problem_in(obj, utc_now().date()) for obj in self._stored.values()]

    async def _read(self) -> bool:
        """Return whether the kinds are installed, which a new cluster does only after its controllers have started."""
        try:
            objects, checks = await asyncio.gather(_objects(self._client), self._client.list(CHECKS))
        except NotFound:
            self._stored, self._check = {}, None
            return False
        self._stored, self._check = {key_of(obj): obj for obj in objects}, _current(checks["items"])
        return True

    def acknowledged(self, problem: Problem, today: dt.date) -> Problem:
        """Return the problem with the acknowledgment that its object has."""
        stored = self._stored.get(place_of(problem)[1])
        return with_acknowledgment(problem, stored, today) if stored else problem

    async def write(self, problems: Sequence[Problem], unchecked: Sequence[str], time: dt.datetime) -> None:
        """
        Make the objects equal to the problems, and then renew the ProblemCheck if that is due. Raises ApiError.

        An object that is rejected does not hold up the others, but the list then counts as incomplete.
        """
        last = self._check["status"] if self._check else None
        is_due = last is None or not 0 <= (time - parse_time(last["time"])).total_seconds() < RENEW_SECONDS
        if is_due and not await self._read():
            return
        wanted = {key_of(obj): obj for obj in map(object_of, within_limits(problems))}
        changed = [key for key, obj in wanted.items() if obj["status"] != self._stored.get(key, {}).get("status")]
        changed += [key for key in self._stored if key not in wanted]
        errors = []
        for key in changed:
            try:
                await self._change(key, wanted.get(key))
            except ApiError as error:
                errors.append(error)
        status = {"time": format_time(time), "unchecked": [*unchecked, *(["listing"] if errors else [])]}
        if is_due or changed or (last and last.get("unchecked", []) != status["unchecked"]):
            await self._renew(status)
        if errors:
            raise errors[0]

    async def _change(self, key: Key, wanted: Object | None) -> None:
        resource = PROBLEMS if key.namespace else CLUSTER_PROBLEMS
        if wanted is None:
            with contextlib.suppress(NotFound):
                await self._client.delete(resource, key.name, namespace=key.namespace)
            del self._stored[key]
        elif key in self._stored and (stored := await get_or_none(self._client, resource, key.name, key.namespace)):
            self._stored[key] = await self._client.update(resource, {**stored, "status": wanted["status"]})
        else:
            self._stored[key] = await self._client.create(resource, wanted)

    async def _renew(self, status: Object) -> None:
        stored, self._check = self._check, None  # after an error, the next pass reads everything again
        if stored is None:
            new = {"apiVersion": f"{CHECKS.group}/{CHECKS.version}", "kind": CHECKS.kind, "metadata": {"name": CURRENT}}
            self._check = await self._client.create(CHECKS, {**new, "status": status})
        else:
            self._check = await self._client.update(CHECKS, {**stored, "status": status})
