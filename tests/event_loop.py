"""
The event loop of asynchronous tests. It reports a leaked connection in the test that leaked it.

Python reports one only when the garbage collector finds it, which fails whichever test is running then. It also reports
connections that were closed properly but still wait for their peer, so the result would depend on timing.
"""

import asyncio
import warnings
from asyncio.sslproto import SSLProtocol


class LeakCheckingLoop(asyncio.SelectorEventLoop):
    async def shutdown_default_executor(self, *timeout) -> None:
        """The last coroutine that runs before the loop closes."""
        await super().shutdown_default_executor(*timeout)
        self._leaked = [repr(transport) for transport in self._open_transports() if not _was_closed(transport)]
        for transport in self._open_transports():
            transport.abort()
        await asyncio.sleep(0)  # a transport closes its socket in the next iteration

    def close(self) -> None:
        super().close()
        if leaked := vars(self).pop("_leaked", None):
            warnings.warn(f"unclosed transport at the end of the test: {', '.join(leaked)}", ResourceWarning, 1)

    def _open_transports(self) -> list[asyncio.Transport]:
        return [transport for transport in self._transports.values() if transport._sock is not None]


def _was_closed(transport: asyncio.Transport) -> bool:
    """Return whether the owner has closed the transport, or the TLS transport on top of it."""
    protocol = transport.get_protocol()
    return transport.is_closing() or (isinstance(protocol, SSLProtocol) and protocol._state.name != "WRAPPED")
