"""What the services log about their event loop."""

import asyncio
import contextlib
import logging
import socket
import ssl

import pytest
import uvloop

from cluster.process.logging_setup import log_to_stderr
from tests.fakes.member.certificates import MemberCertificates


@pytest.fixture(autouse=True)
def _unfiltered(monkeypatch):
    monkeypatch.setattr(logging.getLogger("asyncio"), "filters", [])


async def cancel_connection_after(iterations, certificates):
    """The server answers within each iteration of the event loop, so one of them completes the handshake."""
    trust = ssl.create_default_context(cadata=certificates.authority_pem.decode())
    with socket.create_server(("127.0.0.1", 0)) as listener, socket.create_connection(listener.getsockname()) as client:
        accepted, _ = listener.accept()
        accepted.setblocking(False)
        with certificates.context.wrap_socket(accepted, server_side=True, do_handshake_on_connect=False) as server:
            loop = asyncio.get_running_loop()
            connecting = loop.create_task(
                loop.create_connection(asyncio.Protocol, sock=client, ssl=trust, server_hostname="127.0.0.1")
            )

            def answer():
                with contextlib.suppress(OSError):
                    server.do_handshake()

            loop.add_reader(server, answer)
            for _ in range(iterations):
                await asyncio.sleep(0)
                answer()
            connecting.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                transport, _ = await connecting
                transport.abort()
            await asyncio.sleep(0)
            loop.remove_reader(server)


@pytest.mark.parametrize("iterations", range(1, 5))
def test_cancelled_tls_connection_is_not_an_error(tmp_path, caplog, iterations):
    log_to_stderr(logging.INFO)
    uvloop.run(cancel_connection_after(iterations, MemberCertificates(tmp_path)))
    assert caplog.text == ""


def test_other_use_of_a_closed_connection_is_logged(caplog):
    async def write_after_closing():
        near, far = socket.socketpair()
        with far:
            _, writer = await asyncio.open_connection(sock=near)
            writer.close()
            await writer.wait_closed()
            asyncio.get_running_loop().call_soon(writer.write, b"late")
            await asyncio.sleep(0)

    log_to_stderr(logging.INFO)
    uvloop.run(write_after_closing())
    assert "the handler is closed" in caplog.text
