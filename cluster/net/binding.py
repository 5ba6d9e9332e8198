"""Bind a socket, with an error that names the address."""

import socket


def bind_socket(sock: socket.socket, address: tuple[str, int]) -> None:
    """Raises OSError, whose message has the address and the port. That of `socket.bind` has neither."""
    try:
        sock.bind(address)
    except OSError as error:
        reason = str(error.strerror).lower()
        raise OSError(error.errno, f"error while attempting to bind on address {address!r}: {reason}") from error
