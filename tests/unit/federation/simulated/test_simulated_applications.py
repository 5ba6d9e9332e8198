"""The simulated applications behave like the real ones for which they stand."""

import asyncio

from federation.api.resources import DNS_RECORD_SETS
from tests.federations.simulated import data_applications as manifests
from tests.federations.simulated.data_nodes import GRACE_SECONDS
from tests.federations.simulated.data_scenarios import protected_scenario
from tests.federations.simulated.data_sites import NAME, NAMESPACE
from tests.federations.simulated.data_workloads import BUDGETS

INGRESS = manifests.ingress({"/": "web", "/api": NAME})
OBJECTS = (
    manifests.quorum(NAME),
    manifests.budget(NAME, maxUnavailable=1),
    manifests.deployment("web", 3, apart=["web"]),
    *INGRESS,
)


@protected_scenario(*OBJECTS, nodes=3)
async def test_a_quorum_needs_a_majority_and_its_ingress_answers_by_path(app, before):
    east = app.east
    assert before["cluster"] == east.name
    record_set = await app.api.get(DNS_RECORD_SETS, "shop.ingress", namespace=NAMESPACE)
    assert {probe["cluster"] for probe in record_set["spec"]["applicationProbes"]} == {"east"}
    await app.history.stack.stop_manager()

    await east.change_node(first := east.node_of("data-db-0"), power=False)
    await app.keeps_running(east, GRACE_SECONDS + 2)
    assert east.member.get(BUDGETS, NAME, NAMESPACE)["status"]["currentHealthy"] == 2
    assert east.request(path="/api/orders") == ""

    await east.change_node(east.node_of("data-db-1"), power=False)
    assert (app.writers(), east.request(path="/api"), east.request(path="/")) == ([], "HTTP status 503", "")

    await east.change_node(first, power=True)
    await asyncio.sleep(15)
    assert app.has_all_writes(east)
    assert east.numbers("data-db-0") == east.volume != east.numbers("data-db-1")
