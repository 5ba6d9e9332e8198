"""The problems of the maintenance window. Pure."""

from collections.abc import Iterator

from cluster.api.resources import CONFIG_MAPS
from cluster.controller_manager.nodes.maintenance_window import WINDOW_KEY
from cluster.controller_manager.problems.observed import Check, Observed
from cluster.maintenance.records import notices_in, problems_in
from cluster.problems import Problem


def _find(observed: Observed) -> Iterator[Problem]:
    if window := observed.get(CONFIG_MAPS, WINDOW_KEY.name, WINDOW_KEY.namespace):
        yield from problems_in(window, observed.name)
        yield from notices_in(window, observed.name)


CHECK = Check("the maintenance window", (CONFIG_MAPS,), _find)
