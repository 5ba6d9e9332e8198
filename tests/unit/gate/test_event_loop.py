"""The tests' event loop reports connections that were never closed, and only those."""

import asyncio
import socket
import ssl
from pathlib import Path

import pytest

from cluster.pki.self_signed import make_self_signed
from tests.event_loop import LeakCheckingLoop


async def test_asynchronous_tests_run_on_it() -> None:
    assert isinstance(asyncio.get_running_loop(), LeakCheckingLoop)


def test_connection_that_was_never_closed_is_reported_when_the_loop_closes() -> None:
    ours, peer = socket.socketpair()
    with (
        peer,
        pytest.warns(ResourceWarning, match="unclosed transport at the end of the test"),
        asyncio.Runner(loop_factory=LeakCheckingLoop) as runner,
    ):
        runner.run(runner.get_loop().connect_accepted_socket(asyncio.Protocol, ours))
    assert ours.fileno() == -1


def test_closed_tls_connection_that_waits_for_its_peer_is_not_reported(tmp_path: Path) -> None:
    make_self_signed(tmp_path / "crt", tmp_path / "key", ["localhost"], [])
    serving = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    serving.load_cert_chain(tmp_path / "crt", tmp_path / "key")
    ours, theirs = socket.socketpair()
    client = ssl.create_default_context(cafile=tmp_path / "crt")

    async def connect_and_close(peer: ssl.SSLSocket) -> None:
        accepting = asyncio.get_running_loop().connect_accepted_socket(asyncio.Protocol, ours, ssl=serving)
        (transport, _), _ = await asyncio.gather(accepting, asyncio.to_thread(peer.do_handshake))
        transport.close()

    with client.wrap_socket(theirs, server_hostname="localhost", do_handshake_on_connect=False) as peer:
        with asyncio.Runner(loop_factory=LeakCheckingLoop) as runner:
            runner.run(connect_and_close(peer))
            assert ours.fileno() >= 0
        assert ours.fileno() == -1
