"""A name never changes which object a request reaches."""

import re
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from cluster.api.resources import PODS, SECRETS
from cluster.apiserver import router
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.controller_manager.autoscaling.replicas import MetricError
from cluster.controller_manager.autoscaling.sources import MetricSources
from cluster.data.copies.instant.copies import InstantCopies, LocatedVolume
from cluster.machinery.status_errors import BadRequest
from federation.apiserver.views import streams
from tests.fakes.notification_receiver import serving
from tests.packages import ROOT


@pytest.fixture
async def server():
    async with serving() as listener, ApiClient(ClientConfig(servers=(listener.url,))) as client:
        listener.text = "{}"
        yield client, listener


@pytest.mark.parametrize("name", ["..", ".", "../../other/copies/a?source=b", "a/b"])
async def test_a_name_that_would_leave_its_segment_is_not_sent(server, name, monkeypatch):
    client, listener = server

    async def volume(*_):
        return LocatedVolume("node", "volume")

    monkeypatch.setattr(InstantCopies, "_volume", volume)
    for request in (
        lambda: client.get(SECRETS, name, namespace="shop"),
        lambda: client.list(PODS, namespace=name),
        lambda: client.delete(PODS, "", namespace="shop"),
        lambda: InstantCopies(client, "shop").activate("data", name),
        lambda: InstantCopies(client, "shop").drop("data", ""),
    ):
        with pytest.raises(BadRequest, match="resource name"):
            await request()
    with pytest.raises(MetricError, match="invalid resource name"):
        await MetricSources(client).external({"name": name}, "shop")
    assert not listener.attempts


@pytest.mark.parametrize("name", ["a?watch=1", "a#b", "%2e%2e", "a%2Fb", "system:node:a", "a b", "é"])
async def test_any_other_name_arrives_as_it_is(server, name):
    client, listener = server

    await client.get(PODS, name, namespace="shop", subresource="log")

    assert listener.accepted == [(f"/api/v1/namespaces/shop/pods/{name}/log", None)]


async def test_the_proxy_of_a_federated_pod_reaches_only_that_pod(monkeypatch):
    async def forwarded(tail):
        route = router.route("GET", f"/api/v1/namespaces/shop/pods/web/proxy{tail}", "")
        call = SimpleNamespace(route=route, kind=SimpleNamespace(resource=PODS))
        return (await streams.forward_stream(call, None, "web")).removeprefix("/api/v1/namespaces/shop/pods/web/proxy")

    monkeypatch.setattr(streams, "forward_request", AsyncMock(side_effect=lambda call, member, path, query: path))

    for tail in ("", "/a", "/a%20b/c%3F/"):
        assert await forwarded(tail) == tail
    for tail in ("/../../../secrets", "/%2e%2e/a", "/a%2F..%2F.."):
        with pytest.raises(BadRequest):
            await forwarded(tail)


def test_no_request_has_a_name_formatted_into_its_path():
    formatted = re.compile(r'f"[^" ]*/(namespaces|nodes|pods|volumes|copies)/\{[a-z]')
    sources = [path for package in ("cluster", "federation", "provisioner") for path in (ROOT / package).rglob("*.py")]
    clients = {path: text for path in sources if "ApiClient" in (text := path.read_text())}

    assert [str(path.relative_to(ROOT)) for path, text in clients.items() if formatted.search(text)] == []
