"""Verify the GELF output with Wireshark: chunked UDP, HTTP and TCP."""

import contextlib
import json
import shutil
import socket
import subprocess
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from cluster.log_shipper.outputs.base import Output
from cluster.log_shipper.outputs.gelf import GelfOutput
from cluster.log_shipper.outputs.http import HttpOutput
from cluster.log_shipper.record import Record, Source
from cluster.machinery.log_receiver import read_receiver
from tests.long_runs import LONG
from tests.waiting import TIMEOUT, eventually

TSHARK = shutil.which("tshark")
pytestmark = pytest.mark.skipif(TSHARK is None, reason="tshark is not installed: apt-get install tshark")
MESSAGES = 1000 if LONG else 70
POD = Source(cluster="prod", node="n1", namespace="shop", pod="web", uid="u1", container="main", image="web:1")
ODD = (
    "",
    "Grüße 你好 \U0001f600",
    'a "quoted" \\ line',
    "\x00\x1b[31mred\x1b[0m\x7f",
    "first\n\tsecond",
    "x" * 5000,
    "é" * 40_000,
)
FIELDS = ("json.value.string", "gelf.invalid_header", "gelf.broken_compression", "_ws.malformed")


def records() -> list[Record]:
    """Return numbered records, of which every seventh is long."""
    texts = [f"{ODD[number % len(ODD)]} message-{number:04}" for number in range(MESSAGES)]
    return [Record(POD, "2026-12-22T06:00:00.5Z", "stdout", text, f"u1.{at}") for at, text in enumerate(texts)]


@contextlib.contextmanager
def captured(file: Path, port: int) -> Iterator[None]:
    """Capture the loopback traffic to a port while the block runs."""
    argv = [str(TSHARK), "-Q", "-i", "lo", "-B", "64", "-f", f"port {port}", "-w", str(file)]
    with subprocess.Popen(argv, stderr=subprocess.DEVNULL) as process, socket.socket(type=socket.SOCK_DGRAM) as probe:
        deadline = time.monotonic() + TIMEOUT
        while not file.exists() or file.stat().st_size < 400:
            assert time.monotonic() < deadline, "tshark captures nothing"
            probe.sendto(b'{"short_message": "are you there?"}', ("127.0.0.1", port))
            time.sleep(0.1)
        yield
        last = b'{"short_message": "that is all"}'

        def is_complete() -> bool:
            probe.sendto(last, ("127.0.0.1", port))
            return last in file.read_bytes()

        eventually(is_complete, "tshark has written every packet")
        process.terminate()


def read(file: Path, *flags: str) -> str:
    done = subprocess.run([str(TSHARK), "-r", str(file), *flags], capture_output=True, text=True, check=True)
    return done.stdout


def messages(file: Path, transport: str, port: int, protocol: str) -> tuple[set[str], list[str]]:
    """Return the numbers of the messages that were sent to a port, and any decoding errors."""
    # The filter hides the UDP probes of a TCP capture. Wireshark decodes them as the protocol of their source port.
    flags = ("-Y", transport, "-d", f"{transport}.port=={port},{protocol}")
    shown = [flag for field in FIELDS for flag in ("-e", field)]
    texts, complaints = set(), []
    for line in read(file, *flags, "-T", "fields", "-E", "separator=|", "-E", "occurrence=a", *shown).splitlines():
        strings, *faults = line.rsplit("|", len(FIELDS) - 1)
        complaints += [fault for fault in faults if fault]
        if at := strings.rfind("message-") + 1:
            texts.add(strings[at - 1 : at + 11])
    return texts, complaints


def send(output: Output) -> None:
    for record in records():
        output.send([record])
    output.close()


def test_udp_in_chunks(tmp_path: Path) -> None:
    with socket.socket(type=socket.SOCK_DGRAM) as listening:
        listening.bind(("127.0.0.1", 0))
        port = listening.getsockname()[1]
        with captured(tmp_path / "udp.pcap", port):
            send(GelfOutput(read_receiver(f"gelf+udp://127.0.0.1:{port}")))
    texts, complaints = messages(tmp_path / "udp.pcap", "udp", port, "gelf")
    assert complaints == []
    assert len(texts) == MESSAGES


class Receiver(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(202)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002 - the base class's name
        """Suppress request logging."""


def test_http(tmp_path: Path) -> None:
    with ThreadingHTTPServer(("127.0.0.1", 0), Receiver) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        with captured(tmp_path / "http.pcap", server.server_port):
            send(HttpOutput(read_receiver(f"gelf+http://127.0.0.1:{server.server_port}/gelf")))
        server.shutdown()
    texts, complaints = messages(tmp_path / "http.pcap", "tcp", server.server_port, "http")
    assert complaints == []
    assert len(texts) == MESSAGES


def test_tcp(tmp_path: Path) -> None:
    def take() -> None:
        connection, _ = listening.accept()
        with connection:
            while connection.recv(1 << 20):
                pass

    with socket.create_server(("127.0.0.1", 0)) as listening:
        port = listening.getsockname()[1]
        receiver = threading.Thread(target=take, daemon=True)
        receiver.start()
        with captured(tmp_path / "tcp.pcap", port):
            send(GelfOutput(read_receiver(f"gelf://127.0.0.1:{port}")))
            receiver.join(TIMEOUT)  # until then, data may remain in the sender's buffer
    reported = read(tmp_path / "tcp.pcap", "-q", "-z", "follow,tcp,raw,0")
    stream = b"".join(bytes.fromhex(line.strip()) for line in reported.splitlines() if line.strip().isalnum())
    *texts, rest = stream.split(b"\0")
    assert rest == b""
    decoded = [json.loads(text) for text in texts]
    assert [message["_record"] for message in decoded] == [record.id for record in records()]
    assert all(message["version"] == "1.1" and message["host"] and message["short_message"] for message in decoded)
