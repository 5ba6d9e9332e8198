"""An API server for the bad input tests, and the health checks that run after each group of inputs."""

import base64
import contextlib
import dataclasses
import http
import json
import re
import sys
import urllib.request
from collections.abc import Iterator
from typing import Any

import pytest

from tests.integration.badinput.raw_http import Connection, Response
from tests.integration.control_plane_processes import TOKEN, ControlPlane, running
from tests.waiting import TIMEOUT, eventually

KEPT_LIMIT = 50 << 20
"""The maximum growth in resident memory, in bytes, after a group of inputs."""
_APISERVER = """
import runpy
from cluster.apiserver.background import memory_release
memory_release.FIRST = memory_release.INTERVAL = 3.0
runpy.run_module("cluster.apiserver", run_name="__main__")
"""
"""An API server that returns free memory to the operating system every few seconds instead of every minute."""
# Keys that the API server writes without any client request.
_OWN_KEYS = (
    "/registry/masterleases/",
    "/registry/leases/",
    "/registry/services/",
    "/registry/endpointslices/default/kubernetes",
    "/registry/events/",
    "/registry/flowschemas/",
)

_UNHANDLED_ERROR = re.compile(r"Internal error occurred: \w+")
"""The message for an unhandled exception. Upstream's deliberate 500 responses are more specific."""


@dataclasses.dataclass(frozen=True, slots=True)
class ServerUnderTest:
    plane: ControlPlane

    def revision(self) -> int:
        return int(self._range({"key": _encoded("/registry/"), "count_only": True})["header"]["revision"])

    def changed_since(self, revision: int) -> list[str]:
        """Keys that clients changed after `revision`."""
        query = {
            "key": _encoded("/registry/"), "range_end": _encoded("/registry0"), "keys_only": True,
            "min_mod_revision": str(revision + 1),
        }  # fmt: skip
        keys = [base64.b64decode(entry["key"]).decode() for entry in self._range(query).get("kvs", [])]
        return [key for key in keys if not key.startswith(_OWN_KEYS)]

    def _range(self, query: dict[str, Any]) -> Any:
        request = urllib.request.Request(f"{self.plane.etcd_url}/v3/kv/range", json.dumps(query).encode())
        with urllib.request.urlopen(request, timeout=TIMEOUT) as response:
            return json.load(response)

    @contextlib.contextmanager
    def stays_healthy(self, *, stored: bool = False) -> Iterator[None]:
        """
        Assert that the API server survives the block without leaking memory or logging an internal error.

        Unless `stored` is set, the store must also be unchanged.
        """
        process, memory, revision, reported = (
            self.plane.apiserver,
            self.plane.resident(),
            self.revision(),
            self.plane.log(),
        )
        yield
        assert process.poll() is None, f"the API server exited with {process.returncode}: {self.plane.log()[-2000:]}"
        if not stored:
            assert self.changed_since(revision) == []
        news = self.plane.log()[len(reported) :]
        assert "Traceback" not in news, news[:4000]
        assert TOKEN not in news
        eventually(lambda: self.plane.resident() <= memory + KEPT_LIMIT, "the API server releases the memory")


def _encoded(key: str) -> str:
    return base64.b64encode(key.encode()).decode()


def check_rejection(response: Response, what: str, *, within: float = 1) -> None:
    """Assert that an error is a Status with the response's code, or an upstream plain-text page, with no secret."""
    assert TOKEN.encode() not in response.body, what
    assert response.seconds < within, f"{what}: took {response.seconds:.2f} s of work"
    if response.status < 400:
        return
    kind = response.headers.get("content-type", "")
    if kind != "application/json":
        phrase = f"{response.status} {http.HTTPStatus(response.status).phrase}".encode()
        assert response.status in (404, 405) or response.body == phrase, (
            f"{what}: {response.status} {kind} {response.body[:200]!r}"
        )
        return
    status = json.loads(response.body)
    assert (status["kind"], status["apiVersion"], status["status"]) == ("Status", "v1", "Failure"), what
    assert status["code"] == response.status, what
    assert status["message"], what
    assert not _UNHANDLED_ERROR.fullmatch(status["message"]), f"{what}: {status['message']}"


@pytest.fixture(scope="package")
def under_test(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerUnderTest]:
    command = (sys.executable, "-c", _APISERVER)
    with running(tmp_path_factory.mktemp("badinput"), apiserver_command=command) as plane, Connection(plane) as talk:
        account = {"metadata": {"name": "default"}}  # Pods need it and no controller is running
        assert talk.ask("POST", "/api/v1/namespaces/default/serviceaccounts", account).status == 201
        yield ServerUnderTest(plane)
