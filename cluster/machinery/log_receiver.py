"""
Parse the URL of a log receiver:

    kafka://b1:9092,b2:9092/TOPIC          kafka+tls://…
    gelf://graylog:12201                   gelf+tls://…, gelf+udp://…, gelf+http://…:12201/gelf, gelf+https://…
    loki://loki:3100                       loki+https://…; ?tenant=NAME sets X-Scope-OrgID
    opensearch://search:9200/INDEX         opensearch+https://…; elasticsearch is an alias
    http://collector:8080/PATH             https://…
"""

import re
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

_PORTS = {"kafka": 9092, "gelf": 12201, "loki": 3100, "opensearch": 9200, "http": 80}
_TRANSPORTS = {
    "kafka": ("tcp", "tls"),
    "gelf": ("tcp", "tls", "udp", "http", "https"),
    "loki": ("http", "https"),
    "opensearch": ("http", "https"),
    "http": ("http", "https"),
}
"""The transports of each receiver type. The first is the default."""


class ReceiverError(ValueError):
    """The receiver URL is invalid."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Receiver:
    kind: str
    """kafka, gelf, loki, opensearch or http."""
    transport: str
    """tcp, tls, udp, http or https."""
    servers: tuple[tuple[str, int], ...]
    path: str = ""
    """The URL path without its leading slash: a topic, an index, or an HTTP path with its query string."""
    options: tuple[tuple[str, str], ...] = ()
    credentials_file: Path | None = None
    """`user:password`, or a token."""
    ca_file: Path | None = None

    def credentials(self) -> str:
        """
        Read the credentials, which may have been rotated. Raises OSError, also if the file is not one line of text.
        """
        if self.credentials_file is None:
            return ""
        text = self.credentials_file.read_text(errors="replace").strip()
        if not text.isprintable() or "\ufffd" in text:
            raise OSError(f"{self.credentials_file} is not one line of text")
        return text

    def __str__(self) -> str:
        listed = ",".join(f"{host}:{port}" for host, port in self.servers)
        return f"{self.kind} at {listed}"


def read_receiver(address: str, *, credentials_file: Path | None = None, ca_file: Path | None = None) -> Receiver:
    """Parse a receiver URL. Raises ReceiverError."""
    scheme, separator, rest = address.partition("://")
    kind, _, transport = scheme.partition("+")
    kind = {"elasticsearch": "opensearch", "https": "http"}.get(kind, kind)
    if not separator or kind not in _PORTS:
        raise ReceiverError(f"unknown receiver type {scheme or address!r}; supported types: {', '.join(_PORTS)}")
    transport = "https" if scheme == "https" else transport or _TRANSPORTS[kind][0]
    if transport not in _TRANSPORTS[kind]:
        raise ReceiverError(
            f"{kind} does not support the transport {transport}; supported: {', '.join(_TRANSPORTS[kind])}"
        )
    listed = re.split("[/?]", rest, maxsplit=1)[0]
    tail = rest.removeprefix(listed).removeprefix("/")
    if "@" in listed:
        raise ReceiverError("the URL must not contain credentials; use a credentials file")
    servers = tuple(_server(entry, kind, transport) for entry in listed.split(",") if entry)
    if not servers or (len(servers) > 1 and kind != "kafka"):
        raise ReceiverError(f"{kind} needs {'a server' if not servers else 'one server, not several'}")
    path, _, query = (tail, "", "") if kind == "http" else tail.partition("?")
    if kind == "loki":
        if query and not re.fullmatch(r"tenant=[A-Za-z0-9!_.*'()-]{1,150}", query):
            raise ReceiverError("loki accepts only the query parameter tenant=NAME, with a valid Loki tenant ID")
    elif query and kind != "kafka":
        raise ReceiverError(f"{kind} does not accept query parameters")
    if kind in ("kafka", "opensearch") and (not path or "/" in path):
        raise ReceiverError(f"{kind} needs {'a topic' if kind == 'kafka' else 'an index name'} as the URL path")
    return Receiver(
        kind=kind,
        transport=transport,
        servers=servers,
        path=path,
        options=tuple(parse_qsl(query)),
        credentials_file=credentials_file,
        ca_file=ca_file,
    )


def _server(text: str, kind: str, transport: str) -> tuple[str, int]:
    try:
        parts = urlsplit(f"//{text}")
        host, port = parts.hostname, parts.port
    except ValueError as error:
        raise ReceiverError(f"{text!r} is not a valid server address: {error}") from None
    if not host:
        raise ReceiverError(f"{text!r} is not a valid server address")
    return host, port or (443 if (kind, transport) == ("http", "https") else _PORTS[kind])
