"""Tells planned work on hosts from faults. Pure."""

from msgspec.structs import replace

from cluster.api.projections import TO_BE_DELETED_TAINT
from cluster.api.resources import CONFIG_MAPS, NODES
from cluster.controller_manager.nodes.maintenance_window import WINDOW_KEY
from cluster.controller_manager.problems.hosts import silence
from cluster.controller_manager.problems.hosts.reports import is_being_changed
from cluster.controller_manager.problems.observed import Observed
from cluster.machinery.objects import Object, annotations_of, name_of
from cluster.maintenance.cordons import LEAVING
from cluster.maintenance.records import Phase, progress_in
from cluster.problems import Problem

KINDS = (*silence.KINDS, CONFIG_MAPS)
"""A check that calls these functions reads them."""
PLANNED_SECONDS = 900.0
"""Longer than the drain and the reboot of a slow server."""


def maintained_host(observed: Observed) -> str:
    """Return the host that the maintenance window drains or reboots, or whose applications it waits for."""
    window = observed.get(CONFIG_MAPS, WINDOW_KEY.name, WINDOW_KEY.namespace)
    turn = progress_in(window).turn if window else None
    return turn.host if turn and turn.phase in (Phase.DRAINING, Phase.REBOOTING, Phase.VERIFYING) else ""


def is_leaving(node: Object) -> bool:
    if node["spec"].get("unschedulable") and LEAVING in annotations_of(node):
        return True
    return any(taint["key"] == TO_BE_DELETED_TAINT for taint in node["spec"].get("taints") or ())


def closed_nodes(observed: Observed) -> set[str]:
    """Return the Nodes that are out of service on purpose. Each has a problem that explains what waits for it."""
    host = observed.shared(maintained_host)
    nodes = observed.all(NODES)
    return {name_of(node) for node in nodes if node["spec"].get("unschedulable") or is_leaving(node)} | (
        {host} if observed.get(NODES, host) else set()
    )


def planned(observed: Observed, problem: Problem, seconds: float = PLANNED_SECONDS) -> Problem:
    """Return the problem as part of planned work. One that is already shown stays urgent during its repair."""
    return problem if problem.key in observed.shown else replace(problem, is_planned=True, grace=seconds)


def unless_changing(observed: Observed, problem: Problem) -> Problem:
    """Return the problem of a service, as planned if a command or a window may be restarting that."""
    is_maintained = bool(problem.about and problem.about.name == observed.shared(maintained_host))
    return planned(observed, problem) if is_maintained or observed.shared(is_being_changed) else problem
