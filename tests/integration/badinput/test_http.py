"""Malformed HTTP requests are rejected quickly and do not affect other connections."""

import gzip
import json
import pathlib

from tests.integration.badinput.conftest import ServerUnderTest, check_rejection
from tests.integration.badinput.raw_http import HEAD, connect, exchange, expand
from tests.scenario_files import read_yaml

CASES = read_yaml(pathlib.Path(__file__).with_name("http_requests.yaml"))


def test_malformed_requests_get_expected_status(under_test: ServerUnderTest) -> None:
    wrong = []
    with under_test.stays_healthy():
        for case in CASES:
            response = exchange(under_test.plane, expand(case["send"]))
            check_rejection(response, case["name"])
            if response.status not in case["want"]:
                wrong.append(f"{case['name']}: {response.status}, not {case['want']}: {response.body[:200]!r}")

    assert wrong == []
    assert len(CASES) >= 150


def test_malformed_request_sent_byte_by_byte_gets_same_status(under_test: ServerUnderTest) -> None:
    with under_test.stays_healthy(), connect(under_test.plane) as channel:
        for byte in expand("GET /api/v1/namespaces/%c0%ae HTTP/1.1\r\n{head}\r\n"):
            channel.sendall(bytes([byte]))
        assert channel.recv(65536).startswith(b"HTTP/1.1 400 ")


def test_thousand_pipelined_requests_are_answered_in_order(under_test: ServerUnderTest) -> None:
    paths = [f"/api/v1/namespaces/no-{number}" for number in range(1000)]
    with under_test.stays_healthy(), connect(under_test.plane) as channel:
        channel.sendall("".join(f"GET {path} HTTP/1.1\r\n{HEAD}\r\n" for path in paths).encode())
        received = b""
        while received.count(b'"code":404}') < len(paths):
            more = channel.recv(1 << 20)
            assert more, received[-500:]
            received += more

    names = [part.split(b'"')[0].decode() for part in received.split(b'"details":{"name":"')[1:]]
    assert names == [f"no-{number}" for number in range(1000)]


def test_gzip_bomb_is_not_decompressed(under_test: ServerUnderTest) -> None:
    bomb = gzip.compress(b'{"kind":"' + b"a" * (200 << 20) + b'"}', 1)
    assert len(bomb) < 2 << 20
    head = f"{HEAD}Content-Type: application/json\r\nContent-Encoding: gzip\r\nContent-Length: {len(bomb)}\r\n\r\n"
    with under_test.stays_healthy():
        response = exchange(under_test.plane, f"POST /api/v1/namespaces HTTP/1.1\r\n{head}".encode() + bomb)

    check_rejection(response, "gzip bomb")
    assert response.status == 400


def test_oversized_body_is_rejected_while_streaming(under_test: ServerUnderTest) -> None:
    chunk = b"10000\r\n" + b" " * 65536 + b"\r\n"
    head = f"POST /api/v1/namespaces HTTP/1.1\r\n{HEAD}Content-Type: application/json\r\n".encode()
    with under_test.stays_healthy():
        responses = [
            exchange(under_test.plane, head + b"Transfer-Encoding: chunked\r\n\r\n" + chunk * 60),
            exchange(under_test.plane, head + b"Content-Length: 3145729\r\n\r\n" + b" " * 3145729),
        ]

    assert [response.status for response in responses] == [413, 413]


def test_headers_up_to_upstream_limit_are_accepted(under_test: ServerUnderTest) -> None:
    names = ",".join(f"n{number}" for number in range(9000))
    selector = f"GET /api/v1/namespaces?labelSelector=a%20in%20({names}) HTTP/1.1\r\n{HEAD}\r\n"
    groups = "".join(f"Impersonate-Group: g{number}\r\n" for number in range(500))
    with under_test.stays_healthy():
        listed = exchange(under_test.plane, selector.encode())
        many = exchange(
            under_test.plane, f"GET /api/v1/namespaces HTTP/1.1\r\n{HEAD}Impersonate-User: u\r\n{groups}\r\n".encode()
        )

    assert (listed.status, json.loads(listed.body)["items"]) == (200, [])
    assert many.status == 403  # u may not list; the groups were all read


def test_expect_100_continue_is_supported(under_test: ServerUnderTest) -> None:
    body = b'{"metadata":{"name":"asked"}}'
    head = f"{HEAD}Content-Type: application/json\r\nExpect: 100-continue\r\nContent-Length: {len(body)}\r\n\r\n"
    with under_test.stays_healthy(), connect(under_test.plane) as channel:
        channel.sendall(f"POST /api/v1/namespaces?dryRun=All HTTP/1.1\r\n{head}".encode())
        assert channel.recv(65536) == b"HTTP/1.1 100 Continue\r\n\r\n"
        channel.sendall(body)
        assert channel.recv(65536).startswith(b"HTTP/1.1 201 ")


def test_endless_headers_are_rejected(under_test: ServerUnderTest) -> None:
    with under_test.stays_healthy():
        response = exchange(under_test.plane, b"GET /version HTTP/1.1\r\nX-A: " + b"a" * (3 << 20))

    assert response.status in (431, 0)
