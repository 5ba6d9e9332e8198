"""Finds out whether a problem would reach a person. Pure."""

from collections.abc import Iterator

from cluster.api.resources import SECRETS
from cluster.controller_manager.problems.observed import Check, Observed, Selection
from cluster.notifications.receivers import NAME, receiver_problems
from cluster.problems import Problem

NAMESPACE = "kube-system"
RECEIVERS = Selection(SECRETS, NAMESPACE, f"metadata.name={NAME}")


def _find(observed: Observed) -> Iterator[Problem]:
    return receiver_problems(observed.get(RECEIVERS, NAME, NAMESPACE), NAMESPACE)


CHECK = Check("receivers", (RECEIVERS,), _find)
