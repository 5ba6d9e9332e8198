"""A busy single-process API server still accepts its waiting connections."""

import asyncio
import contextlib
import socket
import ssl
from pathlib import Path

import pytest
import uvloop

from cluster.apiserver.accepting import Acceptor
from cluster.apiserver.handshakes import Handshakes
from cluster.pki.self_signed import make_self_signed
from tests.waiting import until

WAITING = 200


@pytest.fixture
def context(tmp_path: Path) -> ssl.SSLContext:
    make_self_signed(tmp_path / "crt", tmp_path / "key", ["localhost"], [])
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "crt", tmp_path / "key")
    return tls


def test_many_connections_are_accepted_in_each_loop_iteration(context: ssl.SSLContext) -> None:
    accepted: list[asyncio.Protocol] = []

    def protocol() -> asyncio.Protocol:
        accepted.append(asyncio.Protocol())
        return accepted[-1]

    async def count_iterations() -> int:
        iterations = 0
        with contextlib.ExitStack() as stack:
            acceptor = stack.enter_context(contextlib.closing(Acceptor(protocol, ("127.0.0.1", 0), context, 10.0)))
            with pytest.raises(ConnectionRefusedError):
                socket.create_connection(("127.0.0.1", acceptor.port))
            acceptor.open()
            for _ in range(WAITING):
                stack.enter_context(socket.create_connection(("127.0.0.1", acceptor.port)))
            while len(accepted) < WAITING:
                await asyncio.sleep(0)
                iterations += 1
        await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()})  # the handshakes fail
        return iterations

    assert uvloop.run(count_iterations()) < WAITING / 4


async def test_newest_connection_is_first_and_abandoned_ones_get_no_handshake(
    context: ssl.SSLContext, monkeypatch: pytest.MonkeyPatch
) -> None:
    ports: list[int] = []

    async def record(_: Handshakes, connection: socket.socket) -> None:
        with connection:
            ports.append(connection.getpeername()[1])

    monkeypatch.setattr(Handshakes, "_shake_hands", record)
    with contextlib.ExitStack() as stack:
        acceptor = stack.enter_context(contextlib.closing(Acceptor(asyncio.Protocol, ("127.0.0.1", 0), context, 10.0)))
        acceptor.open()
        old, gone, new = (stack.enter_context(socket.create_connection(("127.0.0.1", acceptor.port))) for _ in range(3))
        gone.close()
        await until(lambda: old.getsockname()[1] in ports)
        assert ports == [new.getsockname()[1], old.getsockname()[1]]


async def test_port_in_use_is_reported_with_its_address(context: ssl.SSLContext) -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as other,
        pytest.raises(OSError, match=r"'127.0.0.1', \d+\): address already in use"),
    ):
        Acceptor(asyncio.Protocol, other.getsockname(), context, 10.0)
