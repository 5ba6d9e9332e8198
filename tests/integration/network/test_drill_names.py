"""In a drill's view of cluster-dns, production's names lead to the drill."""

import pytest

from cluster.api.drill_dns import SERVICE
from tests.integration.network.drill_views import DATA, DNS, RECORDS, SHOP, Lab, lab as lab
from tests.integration.network.namespaces import lacking
from tests.waiting import eventually

pytestmark = [pytest.mark.needs_root, pytest.mark.skipif(bool(lacking()), reason=lacking())]


def test_productions_names_lead_to_the_drill_only_in_its_view(lab: Lab) -> None:
    assert {question: lab.ask(*question) for question in RECORDS} == RECORDS
    assert lab.ask(f"web.{SHOP}", server=DNS) == [f"web.{SHOP} 10.96.1.1"]
    assert lab.ask(f"db-0.db.{DATA}", server=DNS) == [f"db-0.db.{DATA} 10.244.1.1"]


def test_a_view_lasts_as_long_as_its_service_and_only_a_drill_gets_one(lab: Lab) -> None:
    lab.request_view("shop", "10.96.5.6")
    lab.request_view("preview-shop", "10.96.5.7")
    eventually(lambda: lab.ask(f"web.{SHOP}", server="10.96.5.7") == RECORDS[f"web.{SHOP}", "A"])
    assert "10.96.5.6" not in lab.host.ip("address show")

    lab.api.call("DELETE", f"/api/v1/namespaces/preview-shop/services/{SERVICE}")

    eventually(lambda: "10.96.5.7" not in lab.host.ip("address show"))
    assert lab.ask(f"web.{SHOP}")
    assert lab.ask(f"web.{SHOP}", server=DNS)
