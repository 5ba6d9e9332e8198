"""
Compares responses to valid and invalid objects, field by field, with those of a real kube-apiserver 1.36.2.

The recorded requests and responses are in tests/scenarios/apiserver; answers.md counts them by kind. The requests are
replayed without HTTP against one in-process server, and in `make soak` also over HTTP against two workers.
"""

import itertools
import json
import lzma
import re
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from yarl import URL

from cluster.apiserver import responses
from cluster.apiserver.app import Apiserver
from cluster.apiserver.call import Call
from cluster.apiserver.custom_resources.serving import DEFINITIONS
from cluster.apiserver.requests import UserInfo
from cluster.apiserver.router import route
from cluster.apiserver.subresources.dispatch import same_object
from cluster.apiserver.unstored_resources import ReviewServer
from cluster.machinery.status_errors import ApiError
from cluster.store.embedded import store
from tests.histories.servers import HEADERS, running
from tests.integration.conftest import TOKEN, server_options
from tests.long_runs import long_run
from tests.waiting import until

WITHOUT_ACCOUNTS = ("--disable-admission-plugins=ServiceAccount",)
SERVICE_RANGE = "--service-cluster-ip-range=10.96.0.0/16"
SCENARIOS = Path(__file__).parents[2] / "scenarios/apiserver"
ADMIN = UserInfo("admin", ("system:masters", "system:authenticated"), uid="48be5d4e-7c3a-4b0c-a0c4-3b4a3a9f3d8e")
CHANGING = {
    "uid": "UID", "resourceVersion": "RV", "creationTimestamp": "TIME", "time": "TIME", "deletionTimestamp": "TIME",
    "clusterIP": "IP", "nodePort": 0, "lastTransitionTime": "TIME", "lastUpdateTime": "TIME", "startTime": "TIME",
    "lastProbeTime": "TIME", "lastScheduleTime": "TIME", "healthCheckNodePort": 0,
}  # fmt: skip
PATTERNS = (
    (re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}"), "UID"),
    (re.compile(r"(kube-api-access|gen)-[a-z0-9]{5}\b"), r"\1-XXXXX"),
    (re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z"), "TIME"),
)
AGE = re.compile(r"(\d+[smhdy])+|<invalid>")


@dataclass
class RecordedRequest:
    """A request without an HTTP connection."""

    data: bytes
    headers: Mapping[str, str] = field(default_factory=dict)

    async def read(self) -> bytes:
        return self.data


def normalized(value: Any, key: str = "") -> Any:
    """Normalize the values that differ between runs."""
    if isinstance(value, dict):
        return {
            name: CHANGING[name]
            if name in CHANGING and isinstance(inner, (str, int)) and inner not in ("", "0", "None")
            else normalized(inner, name)
            for name, inner in value.items()
        }
    if isinstance(value, list):
        if key == "clusterIPs" and value != ["None"]:
            return ["IP"] * len(value)
        if key == "managedFields":  # sorted by time, and two writes can fall in the same second
            value = sorted(value, key=lambda entry: json.dumps({**entry, "time": ""}, sort_keys=True))
        return [normalized(inner, key) for inner in value]
    if isinstance(value, str):
        if key == "cells" and AGE.fullmatch(value):
            return "AGE"
        for pattern, shown in PATTERNS:
            value = pattern.sub(shown, value)
    return value


def request_of(row: dict[str, Any]) -> RecordedRequest:
    body = row.get("body")
    text = body if isinstance(body, str) else json.dumps(body, separators=(",", ":"), ensure_ascii=False)
    headers = {"Content-Type": "application/json", "User-Agent": "", **row.get("headers", {})}
    return RecordedRequest(b"" if body is None else text.encode(), headers)


async def replay(server: Apiserver, row: dict[str, Any]) -> tuple[int, Any, list[str]]:
    path, _, query = row["path"].partition("?")
    target = route(row["method"], path, query)
    kind = server.registry.find(target.group, target.version, target.resource)
    requested, warnings = request_of(row), list[str]()
    try:
        if kind is None:
            reviews = ReviewServer(server.security.reviews, server.backend)
            response = await reviews.serve(requested, target, ADMIN)  # type: ignore[arg-type]
        else:
            if not kind.resource.namespaced:
                target = replace(target, namespace="")
            call = Call(requested, target, ADMIN, kind, warnings=warnings)
            response = await (same_object(server.verbs, call) if target.subresource else server.verbs.serve(call))
    except Exception as error:
        rejection = error if isinstance(error, ApiError) else responses.as_api_error(error)
        return rejection.http_code, rejection.status, warnings
    return response.status, json.loads(response.body), warnings  # type: ignore[union-attr]


RECORDINGS = pytest.mark.parametrize(
    ("answers", "flags"),
    [
        pytest.param("answers.json.xz", (), id="fields of workloads"),
        pytest.param("answers_by_kind.json.xz", WITHOUT_ACCOUNTS, id="every kind"),
        pytest.param("answers_to_charts.json.xz", WITHOUT_ACCOUNTS, id="as charts and operators write"),
    ],
)
Send = Callable[[dict[str, Any]], Awaitable[tuple[int, Any, list[str]]]]


async def check_answers(answers: str, empty_server: Callable[[], AbstractAsyncContextManager[Send]]) -> None:
    rows = json.loads(lzma.decompress((SCENARIOS / answers).read_bytes()))
    requested, wrong = 0, []
    while rows:
        # Each part was recorded on an empty server.
        end = rows.index(None)
        part, rows = rows[:end], rows[end + 1 :]
        async with empty_server() as send:
            for row in part:
                status, response, warnings = await send(row)
                requested += 1
                if status == 201 and response.get("kind") == DEFINITIONS.kind:
                    await until(partial(names_are_decided, send))  # as they were when the next answer was recorded
                # Some requests only set up later ones, and their responses depend on background work.
                if status != row["status"] or ("answer" in row and normalized(response) != normalized(row["answer"])):
                    wrong.append((row["method"], row["path"], row.get("body"), row.get("answer"), normalized(response)))
                if "warnings" in row:
                    assert sorted({*warnings}) == row["warnings"], row
    assert requested > 200
    assert not wrong, f"{len(wrong)} of {requested}, the first: {json.dumps(wrong[0])[:6000]}"


async def names_are_decided(send: Send) -> bool:
    _, listed, _ = await send({"method": "GET", "path": "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"})
    return all((item.get("status") or {}).get("conditions") for item in listed["items"])


@RECORDINGS
async def test_every_field_is_validated_and_defaulted_as_upstream(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, answers: str, flags: tuple[str, ...]
) -> None:
    monkeypatch.setattr(store, "REQUEST_TIMEOUT", 600.0)  # a slow disk on a busy machine must not fail the test

    @asynccontextmanager
    async def empty_server() -> AsyncIterator[Send]:
        folder = Path(tempfile.mkdtemp(dir=tmp_path))
        server = Apiserver(server_options(f"embedded://{folder}/store.db", folder, SERVICE_RANGE, *flags))
        async with server.run():
            yield partial(replay, server)

    await check_answers(answers, empty_server)


@long_run
@RECORDINGS
async def test_answers_are_the_same_when_requests_alternate_between_workers(
    tmp_path: Path, answers: str, flags: tuple[str, ...]
) -> None:
    tokens = tmp_path / "tokens.csv"
    tokens.write_text(f'{TOKEN},admin,{ADMIN.uid},"system:masters"\n')

    @asynccontextmanager
    async def empty_server() -> AsyncIterator[Send]:
        async with (
            running(1, workers=2, flags=[SERVICE_RANGE, f"--token-auth-file={tokens}", *flags]) as servers,
            aiohttp.ClientSession(headers=HEADERS) as first,
            aiohttp.ClientSession(headers=HEADERS) as second,
        ):
            server, sessions = servers.apiservers[0], itertools.cycle((first, second))

            async def send(row: dict[str, Any]) -> tuple[int, Any, list[str]]:
                sent, url = request_of(row), URL(server.url + row["path"], encoded=True)
                async with next(sessions).request(
                    row["method"], url, data=sent.data, headers=sent.headers, ssl=servers.context(server)
                ) as response:
                    quoted = (warning.removeprefix("299 - ") for warning in response.headers.getall("Warning", ()))
                    return response.status, await response.json(), [json.loads(text) for text in quoted]

            yield send

    await check_answers(answers, empty_server)
