"""Generated histories of a lone cluster's applications: each outage has its problem, and ordinary work has none."""

import pytest

from tests.kubectl import needs_kubectl
from tests.outages.applications import KINDS
from tests.outages.events import FAULTS, HARMLESS
from tests.outages.histories import Plan, draw, run_history
from tests.seeds import seeds

pytestmark = [needs_kubectl, pytest.mark.timeout(900)]


@pytest.mark.parametrize("seed", seeds(12))
def test_a_generated_history(seed):
    run_history(*draw(seed))


def test_each_fault():
    run_history([Plan(next(iter(fault.kinds)), 1, (), name) for name, fault in FAULTS.items()])


def test_no_undo_is_advised_that_the_running_pods_would_block():
    run_history([Plan("StatefulSet", 1, (), "anti-affinity"), Plan("StatefulSet", 1, (), "host port")])


def test_all_ordinary_work_on_each_kind():
    plans = [Plan(kind, 2, [name for name, (kinds, _) in HARMLESS.items() if kind in kinds]) for kind in KINDS]
    run_history(plans, "reboot after a drain")
