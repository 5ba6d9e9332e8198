"""Replay recorded HTTP requests against an apiserver, and compare its responses with the recorded ones."""

import http.client
import itertools
import json
import re
import ssl
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from typing import Any

from tests.waiting import TIMEOUT

Exchange = dict[str, Any]
"""A request (id, method, path, headers, body) with its response (status, answer)."""

_VOLATILE_FIELDS = {
    "uid": "UID", "resourceVersion": "RV", "clusterIP": "IP", "nodePort": 0, "continue": "CONTINUE",
    "storageVersionHash": "HASH", "creationTimestamp": "TIME", "time": "TIME", "deletionTimestamp": "TIME",
    "lastTransitionTime": "TIME", "lastUpdateTime": "TIME", "startTime": "TIME", "lastProbeTime": "TIME",
    "lastScheduleTime": "TIME",
}  # fmt: skip
_VOLATILE_STRINGS = (
    (r"[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}", "UID"),
    (r"(kube-api-access|gen)-[a-z0-9]{5}\b", r"\1-XXXXX"),
    (r"(current: |resource version: )\d+", r"\1N"),
    (r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z", "TIME"),
)
_DISTRIBUTION_CA = "openshift-service-ca.crt"
"""The distribution of the recorded server adds this ConfigMap to the token volume of each Pod."""


def replay(
    recording: Sequence[Exchange], port: int, ca_file: str, token: str, connections: int = 1
) -> dict[str, list[str]]:
    """Send the requests in order, using the connections in turn. Return the differences by request ID."""
    context = ssl.create_default_context(cafile=ca_file)
    mismatches = {}
    with ExitStack() as stack:
        opened = [
            http.client.HTTPSConnection("127.0.0.1", port, context=context, timeout=TIMEOUT) for _ in range(connections)
        ]
        for connection in opened:
            stack.callback(connection.close)
        for exchange, connection in zip(recording, itertools.cycle(opened)):
            actual = _send(connection, exchange, token)
            expected = {"status": exchange["status"], "answer": exchange["answer"]}
            if differences := list(_differences(_normalize(expected), _normalize(actual), "")):
                mismatches[exchange["id"]] = differences
    return mismatches


def _send(connection: http.client.HTTPSConnection, request: Exchange, token: str) -> Exchange:
    body = request.get("body")
    data = None if body is None else (body if isinstance(body, str) else json.dumps(body)).encode()
    headers = {"Authorization": f"Bearer {token}", "Accept": "application/json"}
    if data:
        headers["Content-Type"] = "application/json"
    connection.request(request["method"], request["path"], data, headers | request.get("headers", {}))
    response = connection.getresponse()
    text = response.read().decode(errors="replace")
    answer: Any = text
    if "watch=" in request["path"]:
        answer = [_scrub(json.loads(line)) for line in text.splitlines() if line.strip()]
    elif text and "json" in response.getheader("Content-Type", ""):
        answer = _scrub(json.loads(text))
    return {"status": response.status, "answer": answer}


def normalized(document: Any) -> Any:
    """Return a response without the values that differ between runs."""
    return _normalize(_scrub(document))


def _scrub(value: Any, key: str = "") -> Any:
    """Replace the values that differ between runs with the placeholders that the recording uses."""
    if isinstance(value, dict):
        return {
            name: _VOLATILE_FIELDS[name]
            if name in _VOLATILE_FIELDS and isinstance(item, str | int) and item not in ("", "0", "None")
            else _scrub(item, name)
            for name, item in value.items()
        }
    if isinstance(value, list):
        return ["IP" if key == "clusterIPs" and value != ["None"] else _scrub(item, key) for item in value]
    if isinstance(value, str):
        if key == "cells" and re.fullmatch(r"(\d+[smhd])+|<invalid>", value):
            return "AGE"
        for pattern, placeholder in _VOLATILE_STRINGS:
            value = re.sub(pattern, placeholder, value)
    return value


def _normalize(value: Any) -> Any:
    """Remove selfLink, the distribution's CA, and the order and times of managedFields."""
    if isinstance(value, list):
        return [_normalize(item) for item in value]
    if not isinstance(value, dict):
        return value
    fields = {name: item for name, item in value.items() if name != "selfLink"}
    if isinstance(sources := fields.get("sources"), list):
        fields["sources"] = [
            source for source in sources if (source.get("configMap") or {}).get("name") != _DISTRIBUTION_CA
        ]
    if "managedFields" in fields:
        entries = [{name: item for name, item in entry.items() if name != "time"} for entry in fields["managedFields"]]
        fields["managedFields"] = sorted(entries, key=lambda entry: json.dumps(entry, sort_keys=True))
    return {name: _normalize(item) for name, item in fields.items()}


def _differences(expected: Any, actual: Any, path: str) -> Iterator[str]:
    if isinstance(expected, dict) and isinstance(actual, dict):
        yield from (f"{path}/{name} is missing" for name in expected if name not in actual)
        yield from (f"{path}/{name} is unexpected" for name in actual if name not in expected)
        for name in sorted(expected.keys() & actual.keys()):
            yield from _differences(expected[name], actual[name], f"{path}/{name}")
    elif isinstance(expected, list) and isinstance(actual, list) and len(expected) == len(actual):
        for index, pair in enumerate(zip(expected, actual, strict=True)):
            yield from _differences(*pair, f"{path}/{index}")
    elif type(expected) is not type(actual) or expected != actual:
        yield f"{path}: expected {json.dumps(expected)[:120]}, got {json.dumps(actual)[:120]}"
