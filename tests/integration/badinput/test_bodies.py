"""Every endpoint that reads a body rejects hostile bodies with a well-formed response."""

import itertools
import json
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from tests.integration.badinput.conftest import ServerUnderTest, check_rejection
from tests.integration.badinput.hostile_bodies import Body, all_bodies, json_bodies, yaml_bodies
from tests.integration.badinput.raw_http import HEAD, Response, exchange
from tests.long_runs import LONG

MAPS = "/api/v1/namespaces/default/configmaps"


def send(under_test: ServerUnderTest, method: str, path: str, content_type: str, data: bytes) -> Response:
    head = f"{method} {path} HTTP/1.1\r\n{HEAD}Content-Type: {content_type}\r\nContent-Length: {len(data)}\r\n\r\n"
    return exchange(under_test.plane, head.encode() + data)


def check(response: Response, body: Body, what: str) -> None:
    """Check a rejection, allowing more time for bodies near the size limit."""
    check_rejection(response, what, within=5 if is_large(body) else 1)


def combined(targets: Sequence[Any], bodies: Iterable[Body]) -> Iterator[tuple[Any, Body]]:
    """Pair the bodies with the targets in turn. `make soak` sends each body to every target."""
    return itertools.product(targets, bodies) if LONG else zip(itertools.cycle(targets), bodies)


def is_large(body: Body) -> bool:
    return len(body.data) > 1 << 20


def stored_map(under_test: ServerUnderTest, name: str, **data: str) -> str:
    """Create a ConfigMap and return its path."""
    body: dict[str, Any] = {"metadata": {"name": name}, "data": data}
    response = send(under_test, "POST", MAPS, "application/json", json.dumps(body).encode())
    assert response.status in (201, 409), response
    return f"{MAPS}/{name}"


def test_hostile_bodies_get_expected_status(under_test: ServerUnderTest) -> None:
    wrong, seen = [], 0
    with under_test.stays_healthy():
        for body in all_bodies():
            response = send(
                under_test, "POST", f"{MAPS}?dryRun=All&fieldValidation=Strict", body.content_type, body.data
            )
            check(response, body, body.name)
            seen += 1
            if response.status not in body.want:
                wrong.append(f"{body.name}: {response.status}, not {body.want}: {response.body[:200]!r}")

    assert wrong == []
    assert seen >= 140


def test_hostile_bodies_as_patches(under_test: ServerUnderTest) -> None:
    path = stored_map(under_test, "patched", a="b")
    media = ("json-patch+json", "merge-patch+json", "strategic-merge-patch+json")
    with under_test.stays_healthy():
        for kind, body in combined(media, json_bodies()):
            response = send(under_test, "PATCH", f"{path}?dryRun=All", f"application/{kind}", body.data)
            check(response, body, f"{body.name} as {kind}")
            assert response.status in (200, 400, 409, 413, 422), f"{body.name} as {kind}: {response}"
        for body in yaml_bodies() if LONG else itertools.filterfalse(is_large, yaml_bodies()):
            target = f"{path}?dryRun=All&fieldManager=fire"
            response = send(under_test, "PATCH", target, "application/apply-patch+yaml", body.data)
            check(response, body, f"{body.name} applied")
            # As upstream, an apply that violates the schema gets a 500.
            no_schema = response.status == 500 and b"failed to create typed patch object" in response.body
            assert no_schema or response.status in (200, 400, 409, 413, 422), f"{body.name} applied: {response}"


def test_hostile_bodies_as_options_reviews_and_scales(under_test: ServerUnderTest) -> None:
    stored_map(under_test, "kept")
    targets = [
        ("DELETE", f"{MAPS}/kept?dryRun=All"),
        ("POST", "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"),
        ("POST", "/api/v1/namespaces/default/serviceaccounts/none/token"),
        ("POST", "/api/v1/namespaces/default/pods/none/eviction"),
        ("PUT", "/apis/apps/v1/namespaces/default/deployments/none/scale"),
        ("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions?dryRun=All"),
    ]
    with under_test.stays_healthy():
        # The size limit is the same everywhere, and large bodies are slow.
        for (method, path), body in combined(targets, itertools.filterfalse(is_large, json_bodies())):
            response = send(under_test, method, path, body.content_type, body.data)
            check(response, body, f"{body.name} to {path}")
            assert response.status < 500, f"{body.name} to {path}: {response}"


def test_delete_options_are_type_checked(under_test: ServerUnderTest) -> None:
    path = stored_map(under_test, "held")
    wrong = [
        {"gracePeriodSeconds": "5"}, {"gracePeriodSeconds": 1.5}, {"dryRun": "All"}, {"dryRun": 7}, {"dryRun": [7]},
        {"preconditions": 5}, {"preconditions": {"uid": 5}}, {"propagationPolicy": {}}, {"orphanDependents": "yes"},
        {"kind": "ConfigMap"}, {"kind": 5}, {"dryRun": ["Some"]}, {"propagationPolicy": "Sideways"},
        {"orphanDependents": True, "propagationPolicy": "Orphan"}, {"preconditions": {"uid": "other"}},
        {"preconditions": {"resourceVersion": "1"}}, {"gracePeriodSeconds": 1 << 63},
    ]  # fmt: skip
    with under_test.stays_healthy():
        for options in wrong:
            response = send(under_test, "DELETE", path, "application/json", json.dumps(options).encode())
            check_rejection(response, str(options))
            assert response.status in (400, 409, 422), f"{options}: {response}"


def test_object_over_store_size_limit_is_rejected(under_test: ServerUnderTest) -> None:
    keys = {f"key-{number}": "" for number in range(100_000)}
    body = json.dumps({"metadata": {"name": "beyond"}, "data": keys}).encode()
    assert len(body) < 3 << 20
    with under_test.stays_healthy():
        response = send(under_test, "POST", MAPS, "application/json", body)

    assert response.status == 413, response.body[:300]
