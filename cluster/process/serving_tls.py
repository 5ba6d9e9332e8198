"""
A server TLS context that reloads its certificate, key and client CA when the files are replaced.

Used by the health server, the kubelet and the API server.
"""

import logging
import os
import ssl
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Self

from cluster.clock import monotonic

log = logging.getLogger(__name__)

CHECK_INTERVAL = 5.0
"""The minimum number of seconds between file checks, which happen on new connections."""


class RenewedContext(ssl.SSLContext):
    """
    A listener context that gives each new connection a context built from the current files.

    While the files are unusable (the key does not match the certificate yet), the last valid context stays in use. The
    context is rebuilt rather than modified, because an existing one cannot drop a CA and picks the wrong one of two CAs
    with the same name.
    """

    _make: Callable[[], ssl.SSLContext]
    _files: tuple[Path, ...]
    _current: ssl.SSLContext
    _seen: tuple[tuple[int, int], ...]
    _checked: float

    @classmethod
    def of(cls, make: Callable[[], ssl.SSLContext], files: Sequence[Path] = ()) -> Self:
        """
        Create the context. Raises OSError or ssl.SSLError if the files are unusable.

        `files` are checked on new connections. A caller that watches the files itself passes none and calls `renew`.
        """
        context = cls(ssl.PROTOCOL_TLS_SERVER)
        context._make, context._files = make, tuple(files)
        context._seen = context._file_versions()
        context.renew()
        context._checked = monotonic()
        return context

    def wrap_bio(
        self,
        incoming: ssl.MemoryBIO,
        outgoing: ssl.MemoryBIO,
        server_side: bool = False,
        server_hostname: str | bytes | None = None,
        session: ssl.SSLSession | None = None,
    ) -> ssl.SSLObject:
        self._reload_if_changed()
        return self._current.wrap_bio(incoming, outgoing, server_side, server_hostname, session)

    def renew(self) -> None:
        """Rebuild the context. Raises OSError or ssl.SSLError, keeping the previous context."""
        self._current = self._make()

    def _reload_if_changed(self) -> None:
        now = monotonic()
        if not self._files or now - self._checked < CHECK_INTERVAL:
            return
        self._checked = now
        try:
            seen = self._file_versions()
            if seen == self._seen:
                return
            self.renew()
            self._seen = seen
            log.info("reloaded %s", ", ".join(map(str, self._files)))
        except (OSError, ssl.SSLError) as error:
            log.warning("the serving certificate changed but is invalid, keeping the previous one: %s", error)

    def _file_versions(self) -> tuple[tuple[int, int], ...]:
        return tuple((status.st_ino, status.st_mtime_ns) for status in map(os.stat, self._files))
