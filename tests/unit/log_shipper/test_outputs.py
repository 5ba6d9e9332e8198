"""The requests sent to each kind of receiver, the handling of its responses, and retries without loss."""

import collections
import gzip
import itertools
import socket
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import orjson
import pytest

from cluster.log_shipper import sender as sending
from cluster.log_shipper.outputs import kafka
from cluster.log_shipper.outputs.base import RefusedError, RetryableError
from cluster.log_shipper.outputs.gelf import GelfOutput, chunks
from cluster.log_shipper.outputs.http import HttpOutput
from cluster.log_shipper.outputs.kafka import KafkaOutput
from cluster.log_shipper.record import Record, Source, gelf, nanoseconds
from cluster.log_shipper.sender import Batch, Sender
from cluster.machinery.log_receiver import read_receiver
from tests.fakes.kafka_cluster import NOT_LEADER, TIMED_OUT, TOO_FEW_REPLICAS, KafkaCluster
from tests.waiting import eventually

POD = Source(
    cluster="prod", node="n1", namespace="shop", pod="web", uid="u1", container="main", image="web:1",
    labels=(("app.kubernetes.io/name", "web"),),
)  # fmt: skip


def record(text: str, number: int = 0, source: Source = POD) -> Record:
    return Record(source, f"2026-12-22T06:00:00.{number:09d}Z", "stdout", text, f"u1.main.0.0.{number}")


class Server(ThreadingHTTPServer):
    """Returns the queued `answers`, then 200, and records all requests."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.got: list[tuple[str, dict[str, str], bytes]] = []
        self.answers: list[tuple[int, bytes]] = []


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Server

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.headers.get("Content-Encoding") == "gzip":
            body = gzip.decompress(body)
        self.server.got.append((self.path, dict(self.headers), body))
        status, text = self.server.answers.pop(0) if self.server.answers else (200, b'{"items": []}')
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002 - the base class's name
        """Disable the access log."""


@pytest.fixture
def server() -> Iterator[Server]:
    http_server = Server()
    thread = threading.Thread(target=http_server.serve_forever, kwargs={"poll_interval": 0.05})
    thread.start()
    yield http_server
    http_server.shutdown()
    thread.join()
    http_server.server_close()


def output(server: Server, address: str, **files: Path) -> HttpOutput:
    return HttpOutput(read_receiver(address.replace("SERVER", f"127.0.0.1:{server.server_port}"), **files))


def test_loki_gets_few_labels_and_nanosecond_strings(server: Server) -> None:
    to = output(server, "loki://SERVER")
    to.send([record("one", 1), record("two", 2)])
    to.close()
    [(path, _, body)] = server.got
    labels = {
        "cluster": "prod",
        "node": "n1",
        "namespace": "shop",
        "pod": "web",
        "container": "main",
        "stream": "stdout",
    }
    values = [["1797919200000000001", "one"], ["1797919200000000002", "two"]]
    assert path == "/loki/api/v1/push"
    assert orjson.loads(body) == {"streams": [{"stream": labels, "values": values}]}


def test_opensearch_deduplicates_and_checks_each_record(server: Server) -> None:
    to = output(server, "opensearch://SERVER/logs")
    records = [record("a", 1), record("b", 2), record("c", 3)]
    results = [{"create": {"status": status}} for status in (201, 409, 429)]
    server.answers = [(200, orjson.dumps({"items": results}))]
    with pytest.raises(RetryableError) as caught:
        to.send(records)
    to.close()
    assert caught.value.left == records[2:]
    path, _, body = server.got[0]
    assert path == "/logs/_bulk"
    assert orjson.loads(body.splitlines()[0]) == {"create": {"_id": "u1.main.0.0.1"}}


def test_credentials_are_read_from_their_file_each_time(server: Server, tmp_path: Path) -> None:
    file = tmp_path / "credentials"
    to = output(server, "http://SERVER/x", credentials_file=file)
    for credentials in ("user:secret", "token"):
        file.write_text(f"{credentials}\n")
        to.send([record("a")])
    file.unlink()
    with pytest.raises(RetryableError, match="cannot read the credentials"):
        to.send([record("a")])
    to.close()
    assert [headers["Authorization"] for _, headers, _ in server.got] == ["Basic dXNlcjpzZWNyZXQ=", "Bearer token"]


@pytest.mark.parametrize(("status", "error"), [(400, RefusedError), (401, RetryableError), (503, RetryableError)])
def test_response_status_determines_error_type(server: Server, status: int, error: type[Exception]) -> None:
    server.answers = [(status, b"no")]
    to = output(server, "http://SERVER/x")
    with pytest.raises(error, match=str(status)):
        to.send([record("a")])
    to.close()


def test_records_are_retried_in_order_and_rejected_line_is_skipped(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sending, "FIRST_PAUSE", 0.01)
    server.answers = [(503, b""), (500, b""), (400, b"bad"), (200, b""), (400, b"bad"), (400, b"bad"), (200, b"")]
    wake, reported = threading.Event(), []
    sender = Sender(output(server, "http://SERVER/x"), wake, lambda reason, _: reported.append(reason))
    records = [record(text) for text in "abcd"]
    sender.put(Batch(records, list("abcd")))
    arrived: list[Batch] = []
    while not arrived:
        assert wake.wait(60)
        wake.clear()
        arrived = sender.arrived()
    sender.close(60)
    assert arrived[0].marks == list("abcd")
    assert reported == ["LogLineRefused"]
    taken = [
        orjson.loads(line)["message"] for _, _, body in (server.got[3], server.got[6]) for line in body.splitlines()
    ]
    assert taken == ["a", "b", "d"]


class Odd:
    """An output whose first send raises an unexpected exception."""

    def __init__(self) -> None:
        self.calls = 0

    def send(self, records: Any) -> None:
        self.calls += 1
        if self.calls == 1:
            raise ValueError("odd")

    def close(self) -> None: ...


def test_unexpected_error_does_not_stop_sender(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sending, "FIRST_PAUSE", 0.01)
    wake, odd = threading.Event(), Odd()
    sender = Sender(odd, wake, lambda *_: None)
    sender.put(Batch([record("a")], ["a"]))
    while not sender.arrived():
        assert wake.wait(60)
        wake.clear()
    sender.close(60)
    assert odd.calls == 2


def test_multiline_credentials_are_reported_without_content(server: Server, tmp_path: Path) -> None:
    (tmp_path / "login").write_text("secret\nsecret\n")
    receiver = read_receiver(f"http://127.0.0.1:{server.server_port}", credentials_file=tmp_path / "login")
    with pytest.raises(RetryableError, match="is not one line of text") as reported:
        HttpOutput(receiver).send([record("a")])
    assert "secret" not in str(reported.value)


def test_graylog_gets_no_empty_message() -> None:
    empty, several = gelf(record("")), gelf(record("first\n  second", 5))
    assert empty["short_message"] == "(empty line)"
    assert (several["short_message"], several["full_message"]) == ("first", "first\n  second")
    assert (several["version"], several["host"], several["_pod"], several["_image"]) == ("1.1", "n1", "web", "web:1")
    assert several["_label_app.kubernetes.io_name"] == "web"


def test_gelf_over_udp_is_chunked() -> None:
    text = bytes(range(256)) * 20
    pieces = list(chunks(text, 7))
    assert all(len(piece) <= 1420 and piece[:10] == b"\x1e\x0f" + (7).to_bytes(8, "big") for piece in pieces)
    assert [(piece[10], piece[11]) for piece in pieces] == [(number, 4) for number in range(4)]
    assert b"".join(piece[12:] for piece in pieces) == text
    with pytest.raises(RefusedError):
        list(chunks(b"x" * 200_000, 7))


def test_gelf_over_tcp_detects_closed_connection() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listening:
        to = GelfOutput(read_receiver(f"gelf://127.0.0.1:{listening.getsockname()[1]}"))
        to.send([record("one")])
        connection, _ = listening.accept()
        with connection, connection.makefile("rb") as file:
            assert orjson.loads(file.read(len(orjson.dumps(gelf(record("one")))))) == gelf(record("one"))
            assert file.read(1) == b"\0"
        with pytest.raises(RetryableError):  # detecting the close may take a moment
            collections.deque(map(to.send, itertools.repeat([record("two")])), maxlen=0)


def test_kafka_keeps_the_order_of_each_pod_over_errors(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kafka, "TIMEOUT", 60)
    brokers = KafkaCluster()
    to = KafkaOutput(read_receiver(f"kafka://{brokers.servers}/logs"), {"retry.backoff.ms": 10})
    pods = [Source(cluster="c", node="n", namespace="a", pod=f"p{n}", uid=f"u{n}") for n in range(3)]
    records = [record(str(number), number, pods[number % 3]) for number in range(600)]
    for first in range(0, 600, 100):
        brokers.fail_next([NOT_LEADER, TIMED_OUT, TOO_FEW_REPLICAS])
        to.send(records[first : first + 100])
    to.close()
    read = brokers.read("logs", 600, 60)
    brokers.close()
    for pod in pods:
        lines: list[Any] = [int(orjson.loads(value)["short_message"]) for key, value in read if key == pod.uid.encode()]
        assert lines == list(range(int(pod.uid[1]), 600, 3))


@pytest.mark.parametrize(
    ("time", "expected"),
    [
        ("2026-12-22T06:00:00.123456789Z", 1797919200123456789),
        ("2026-12-22T07:00:00.5+01:00", 1797919200500000000),
        ("2026-12-22T06:00:00Z", 1797919200000000000),
        ("nonsense", 0),
    ],
)
def test_times_keep_their_nanoseconds(time: str, expected: int) -> None:
    assert nanoseconds(time) == expected


@pytest.mark.parametrize("address", ["loki://SERVER?tenant=shop", "loki://SERVER/loki/api/v1/push?tenant=shop"])
def test_loki_tenant_is_sent_as_a_header(server: Server, address: str) -> None:
    to = output(server, address)
    to.send([record("one")])
    to.close()
    [(path, headers, _)] = server.got
    assert (path, headers["X-Scope-OrgID"]) == ("/loki/api/v1/push", "shop")


def delivered(server: Server, *texts: str) -> tuple[list[str], list[str]]:
    """Send one batch. Return the Pod's lines in the requests after the queued answers, and the Events' reasons."""
    refusals, reported = len(server.answers), []
    sender = Sender(output(server, "http://SERVER/x"), threading.Event(), lambda reason, _: reported.append(reason))
    sender.put(Batch([record(text) for text in texts], texts))
    eventually(sender.arrived, "the batch is done")
    sender.close(60)
    lines = [orjson.loads(line) for _, _, body in server.got[refusals:] for line in body.splitlines()]
    return [line["message"] for line in lines if "kubernetes" in line], reported


def test_receiver_that_rejects_everything_loses_no_line(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sending, "FIRST_PAUSE", 0.001)
    server.answers = [(400, b"Client sent an HTTP request to an HTTPS server.")] * 8
    assert delivered(server, *"abcd") == (list("abcd"), [])


def test_only_line_of_a_batch_is_dropped_if_the_receiver_works(server: Server) -> None:
    server.answers = [(400, b"entry too far behind")]
    assert delivered(server, "old") == ([], ["LogLineRefused"])


def test_message_that_is_too_long_arrives_in_parts(server: Server) -> None:
    server.answers = [(413, b"too large")]
    assert delivered(server, "a" * 10_000 + "b" * 10_000) == (["a" * 10_000, "b" * 10_000], [])
