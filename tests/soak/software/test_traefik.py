"""Traefik, with its Kubernetes Ingress provider, routes requests and follows changes."""

import json

import pytest

from tests.machines.applications import SLOW, application
from tests.machines.conftest import WEB
from tests.soak.software.images import HERE, TRAEFIK
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(3600)
HOST = "shop.example.test"


@pytest.fixture
def traefik(cluster):
    with application(cluster, "traefik") as installed:
        installed.apply((HERE / "traefik.yaml").read_text(), IMAGE=TRAEFIK.load(cluster))
        for name in ("blue", "green"):
            installed.kubectl("create", "deployment", name, f"--image={WEB}", "--port=80")
            installed.kubectl("expose", "deployment", name, "--port=8000", "--target-port=80")
        installed.wait_for_rollout("deployment/traefik", "deployment/blue", "deployment/green")
        yield installed


def test_traefik_routes_requests_and_follows_changes(traefik):
    entry_point = traefik.node_port("traefik")

    def request(host=HOST):
        return entry_point.request("GET", "/", headers={"Host": host})

    def wait_until_served_by(backend):
        greetings = {f"hello from {pod}" for pod in traefik.pods(f"app={backend}")}
        eventually(
            lambda: {request().text.partition("\n")[0] for _ in range(8)} == greetings,
            f"the responses are {greetings}",
            timeout=SLOW,
        )

    traefik.kubectl("create", "ingress", "shop", f"--class={traefik.namespace}", f"--rule={HOST}/*=blue:8000")
    wait_until_served_by("blue")
    assert request("other.example.test").status == 404

    published = "--for=jsonpath={.status.loadBalancer.ingress[0].hostname}=traefik.example.test"
    traefik.kubectl("wait", "ingress/shop", published, f"--timeout={SLOW}s")

    traefik.kubectl("scale", "deployment/blue", "--replicas=2")
    traefik.wait_for_rollout("deployment/blue")
    wait_until_served_by("blue")

    change = {"op": "replace", "path": "/spec/rules/0/http/paths/0/backend/service/name", "value": "green"}
    traefik.kubectl("patch", "ingress", "shop", "--type=json", "--patch", json.dumps([change]))
    wait_until_served_by("green")

    traefik.kubectl("delete", "ingress", "shop")
    eventually(lambda: request().status == 404, "the route is removed", timeout=SLOW)
    assert traefik.log_lines("deployment/traefik", r"^[EW]\d{4} | ERR ") == []
