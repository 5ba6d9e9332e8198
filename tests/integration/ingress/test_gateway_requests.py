"""Gateway API cases that depend on HAProxy's request handling, tested with a real HAProxy."""

import dataclasses

import pytest

from cluster.ingress.routes import Endpoint, ServicePort, Traffic
from tests.integration.ingress.conftest import IPV4, IPV6, Front, has_ipv6, pods
from tests.unit.ingress.gateway.cluster import SHOP, Cluster

NEEDS_IPV6 = pytest.mark.skipif(not has_ipv6(), reason="this machine has no IPv6")
OBJECTS = """
kind: Gateway
metadata: {name: web}
spec: {gatewayClassName: hanse, listeners: [{name: http, port: 80, protocol: HTTP}]}
---
kind: HTTPRoute
metadata: {name: matching}
spec:
  parentRefs: [{name: web}]
  hostnames: [matching.example.com]
  rules:
  - matches: [{path: {type: PathPrefix, value: /}}, {headers: [{name: version, value: one}]}]
    backendRefs: [{name: v1, port: 8080}]
  - matches: [{path: {type: PathPrefix, value: /v2}}, {headers: [{name: version, value: two}]}]
    backendRefs: [{name: v2, port: 8080}]
  - matches: [{path: {type: Exact, value: /broken}}]
    backendRefs: [{name: none, port: 8080}]
---
kind: HTTPRoute
metadata: {name: filters}
spec:
  parentRefs: [{name: web}]
  hostnames: ['*.example.org']
  rules:
  - matches: [{path: {value: /moved}}]
    filters: [{type: RequestRedirect, requestRedirect: {hostname: example.net, statusCode: 301}}]
  - filters:
    - type: RequestHeaderModifier
      requestHeaderModifier:
        set: [{name: X-Set, value: new}]
        add: [{name: X-Add, value: more}]
        remove: [X-Gone]
    backendRefs: [{name: v1, port: 8080}]
---
kind: HTTPRoute
metadata: {name: weights}
spec:
  parentRefs: [{name: web}]
  hostnames: [weights.example.com]
  rules:
  - backendRefs:
    - {name: v1, port: 8080, weight: 70}
    - {name: v2, port: 8080, weight: 30}
    - {name: v3, port: 8080, weight: 0}
"""


@pytest.mark.parametrize("address", [IPV4, pytest.param(IPV6, marks=NEEDS_IPV6)])
async def test_requests_follow_gateway_routes(front: Front, address: str) -> None:
    traffic = Cluster(OBJECTS).translated().traffic
    async with pods("v1", "v2", "v3", address=address) as (one, two, three):
        endpoints: dict[ServicePort, tuple[Endpoint, ...]] = {
            ServicePort(SHOP, pod.name, "8080"): (pod.endpoint,) for pod in (one, two, three)
        }
        listeners = tuple(dataclasses.replace(listener, port=front.port) for listener in traffic.listeners)
        applied = await front.manager.apply(Traffic(listeners, traffic.routes, {}, endpoints))
        assert applied.refusals == ()

        async def answer(host: str, path: str, **headers: str) -> tuple[str, str]:
            """Return the Pod or the status code, and the redirect location."""
            url = f"http://{f'[{address}]' if ':' in address else address}:{front.port}{path}"
            async with front.session.get(url, headers={"Host": host, **headers}, allow_redirects=False) as response:
                message = (await response.text()).partition(" ")[0] if response.status == 200 else str(response.status)
                return message, response.headers.get("Location", "")

        assert await answer("matching.example.com", "/v2example") == ("v1", "")
        assert await answer("matching.example.com", "/v2/example") == ("v2", "")
        assert await answer("matching.example.com", "/", Version="two") == ("v2", "")
        assert await answer("matching.example.com", "/broken") == ("500", "")
        assert await answer("other.example.com", "/") == ("404", "")
        assert await answer("a.b.example.org", "/moved/x?y=1") == ("301", "http://example.net/moved/x?y=1")

        one.requests.clear()
        await answer("a.example.org", "/", **{"X-Set": "old", "X-Add": "some", "x-gone": "x"})
        (seen,) = one.requests
        assert seen.headers.getall("X-Set") == ["new"]
        assert seen.headers.getall("X-Add") == ["some", "more"]
        assert "X-Gone" not in seen.headers
        assert seen.headers["X-Forwarded-Port"] == "80"

        responses = [(await answer("weights.example.com", "/"))[0] for _ in range(400)]
        # With 400 samples at 0.7, fewer than 200 or more than 360 is practically impossible.
        assert 200 < responses.count("v1") < 360
        assert "v3" not in responses
