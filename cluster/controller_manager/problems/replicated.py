"""The problems of replicated claims. Pure."""

from collections.abc import Iterable

from cluster.api.resources import NAMESPACES
from cluster.controller_manager.problems.observed import Check, Observed
from cluster.controller_manager.volumes.protection import CLAIMS, VOLUMES
from cluster.data.replicas import survival
from cluster.problems import Problem


def _find(observed: Observed) -> Iterable[Problem]:
    claims = survival.local_claims(*(list(observed.all(kind)) for kind in (CLAIMS, VOLUMES, NAMESPACES)))
    return survival.problems_among(survival.verdicts(claims, observed.now))


CHECK = Check("replicated claims", (CLAIMS, VOLUMES, NAMESPACES), _find)
