"""schemathesis generates valid and invalid requests for the operations in the served OpenAPI documents."""

import itertools
import json
import os
import urllib.parse
from collections.abc import Iterator
from typing import Any

import pytest
from hypothesis import HealthCheck, Phase, given, settings

from tests.integration.badinput.conftest import ServerUnderTest, check_rejection
from tests.integration.badinput.raw_http import Connection

EXAMPLES = int(os.environ.get("HANSE_CORPUS_SIZE", "40")) // 20
"""Requests per operation. `make soak` uses more."""
EACH = 17 if EXAMPLES <= 2 else 1
"""Test every Nth operation. N is prime, so that the sample has all verbs."""
QUIET = settings(
    max_examples=EXAMPLES,
    database=None,
    deadline=None,
    derandomize=True,
    phases=[Phase.generate],
    suppress_health_check=list(HealthCheck),
)
# Messages with which upstream also responds with 500.
_UPSTREAMS_OWN = ("strconv.ParseUint", "failed to create typed patch object")


def operations(document: dict[str, Any]) -> Iterator[Any]:
    import schemathesis  # here, because each worker imports this module and only one runs it
    from schemathesis.core.result import Err

    for result in schemathesis.openapi.from_dict(document).get_all_operations():
        if isinstance(result, Err):
            pytest.fail(f"a documented operation makes no sense: {result.err()}")
        yield result.ok()


def cases(operation: Any) -> list[Any]:
    """Generate a deterministic list of requests for an operation."""
    generated: list[Any] = []

    @QUIET
    @given(operation.as_strategy())
    def collect(case: Any) -> None:
        generated.append(case)

    collect()
    return generated


def send(talk: Connection, case: Any) -> None:
    from schemathesis.core import NotSet

    query = {name: value for name, value in case.query.items() if name not in ("watch", "follow")}  # they never end
    if case.method not in ("GET", "HEAD"):
        query["dryRun"] = "All"
    path = f"{case.formatted_path}?{urllib.parse.urlencode(query, doseq=True)}"
    body = None if isinstance(case.body, NotSet) else json.dumps(case.body).encode()
    response = talk.ask(case.method, path, body, case.media_type or "application/json")
    what = f"{case.method} {path} {(body or b'')[:500]!r}"
    if response.status == 500 and any(words in response.body.decode() for words in _UPSTREAMS_OWN):
        return
    check_rejection(response, what)
    assert response.status < 500, f"{what}: {response}"


def test_documented_operations_handle_generated_requests(under_test: ServerUnderTest) -> None:
    methods = []
    with under_test.stays_healthy(), Connection(under_test.plane) as talk:
        paths = json.loads(talk.ask("GET", "/openapi/v3").body)["paths"]
        assert len(paths) >= 20
        documents = (json.loads(talk.ask("GET", f"/openapi/v3/{name}").body) for name in sorted(paths))
        for operation in itertools.islice(itertools.chain.from_iterable(map(operations, documents)), 0, None, EACH):
            for case in cases(operation):
                send(talk, case)
                methods.append(case.method)

    assert len(methods) >= 1000 // EACH
    assert set(methods) >= {"GET", "POST", "PUT", "PATCH", "DELETE"}


def test_documented_operations_reject_anonymous_requests(under_test: ServerUnderTest) -> None:
    tried, opened = 0, []
    with (
        under_test.stays_healthy(),
        Connection(under_test.plane) as talk,
        Connection(under_test.plane, token="") as stranger,
    ):
        for name in json.loads(talk.ask("GET", "/openapi/v3").body)["paths"]:
            for path, known in json.loads(talk.ask("GET", f"/openapi/v3/{name}").body)["paths"].items():
                for method in known.keys() & {"get", "put", "post", "patch", "delete"}:
                    response = stranger.ask(method.upper(), path.replace("{", "").replace("}", ""))
                    tried += 1
                    if response.status not in (401, 403):
                        opened.append(f"{method} {path}: {response.status}")

    assert tried > 500
    assert [entry for entry in opened if "/version" not in entry] == []
