"""Replicated volumes keep their rules in generated histories, and in every interleaving of their steps."""

from unittest import mock

import pytest

from cluster.data.leases.enforcement import Enforcer
from cluster.data.leases.promises import Promises
from cluster.data.replicas import directories, takeover
from tests.replicas import ledger
from tests.replicas.histories import draw, run_history
from tests.replicas.interleavings import Search
from tests.replicas.kept import SLOW, run_kept
from tests.replicas.mistakes import DEEP, IN_HISTORIES, MISTAKES, PROMOTION, first_failure
from tests.replicas.worlds import World
from tests.seeds import seeds

pytestmark = pytest.mark.timeout(900)
BOUNDS = {"one term": PROMOTION, **DEEP}


@pytest.mark.parametrize("seed", seeds(200))
def test_a_generated_history(seed):
    run_history(*draw(seed))


@pytest.mark.parametrize("name", SLOW)
def test_a_kept_history(name):
    run_kept(name)


@pytest.mark.parametrize(
    ("rule", "patch", "event"),
    [
        (ledger.TWO_WRITERS, (Enforcer, "enforce", lambda *_: None), "isolate"),
        (ledger.DESTROYED, (directories, "_retain", mock.AsyncMock(return_value="none")), "isolate"),
        (ledger.UNSTATED_LOSS, (takeover, "format_time", lambda _: "2030-01-01T00:00:00Z"), "isolate"),
        (ledger.FALSE_PROMISE, (takeover, "LEASE_WAIT", 40), "cut_power"),
        (ledger.WORSE_THAN_TWIN, (Promises, "give", lambda *_: []), "stop_api"),
    ],
)
def test_a_history_notices_a_missing_safeguard(rule, patch, event):
    with mock.patch.object(*patch), pytest.raises(ledger.Violation, match=rule):
        run_history(World(4, 3), [(25, event, "source", 45)])


@pytest.mark.parametrize("name", IN_HISTORIES)
def test_the_generated_histories_find_a_mistake(name):
    found = first_failure(name, range(200))
    assert found
    run_history(*draw(found[0]))


@pytest.mark.parametrize("name", BOUNDS)
def test_no_interleaving_breaks_a_rule(name):
    search = Search(BOUNDS[name]).run()
    assert not search.violations, "\n".join(search.violations.values())
    assert "record_promotion" in search.endings


@pytest.mark.parametrize("name", MISTAKES)
def test_the_search_finds_a_mistake(name):
    assert MISTAKES[name].history()
