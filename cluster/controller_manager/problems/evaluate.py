"""The one evaluator of a cluster: a function from its objects and its nodes' reports to its problems. Pure."""

import logging
from collections.abc import Collection, Sequence

from msgspec.structs import replace

from cluster.api.resources import NAMESPACES
from cluster.controller_manager.problems import alerts, receivers
from cluster.controller_manager.problems.data import checks as data
from cluster.controller_manager.problems.hosts import checks as hosts
from cluster.controller_manager.problems.observed import Check, Kind, NotCheckedError, Observed
from cluster.controller_manager.problems.workloads import checks as workloads
from cluster.machinery.objects import is_being_deleted
from cluster.problems import Findings, Problem, Ref

log = logging.getLogger(__name__)

UNCHECKED_SECONDS = 300.0

# fmt: off
CHECKS: Sequence[Check] = (
    *hosts.CHECKS,

    alerts.CHECK,

    *data.CHECKS,

    *workloads.CHECKS,

    receivers.CHECK,
)
# fmt: on


def kinds_of(checks: Sequence[Check]) -> list[Kind]:
    """Return all that `evaluate` reads."""
    return list(dict.fromkeys((NAMESPACES, *(kind for check in checks for kind in check.kinds))))


def evaluate(observed: Observed, checks: Sequence[Check] = CHECKS, unknown: Collection[Kind] = ()) -> Findings:
    """
    Run the checks. One that fails becomes a problem itself, so that one odd object cannot hide the others.

    `unknown` has the kinds whose objects may be outdated.
    """
    problems: list[Problem] = []
    unchecked = []
    for check in checks:
        try:
            if any(kind in unknown for kind in check.kinds):
                raise NotCheckedError("its objects cannot be read")
            found = (each for each in check.find(observed) if not _is_being_deleted(each, observed))
            problems.extend(replace(each, check=check.name) for each in found)
        except Exception as error:
            if not isinstance(error, NotCheckedError):
                log.exception("the check of %s failed", check.name)
            unchecked.append(check.name)
            problems.append(_not_checked(check, error, observed.name))
    return Findings(problems, unchecked)


def _is_being_deleted(problem: Problem, observed: Observed) -> bool:
    """Return whether the problem's namespace is going away, with all that it has."""
    if not (problem.about and problem.about.namespace):
        return False
    namespace = observed.get(NAMESPACES, problem.about.namespace)
    return namespace is None or is_being_deleted(namespace)


def _not_checked(check: Check, error: Exception, cluster: str) -> Problem:
    why = str(error) if isinstance(error, NotCheckedError) else "the controller manager's log has an error"
    return Problem(
        "NotChecked",
        f"The check of {check.name} cannot run: {why}.",
        f"provision status {cluster}",
        about=Ref("Check", name=check.name),
        delay=UNCHECKED_SECONDS,
    )
