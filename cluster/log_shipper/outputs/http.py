"""HTTP outputs: newline-delimited JSON, Loki, OpenSearch and Graylog GELF."""

import base64
import gzip
import http.client
import os
import ssl
from collections.abc import Callable, Mapping, Sequence
from typing import Any
from urllib.parse import urlsplit

import orjson

from cluster.log_shipper.outputs.base import RefusedError, RetryableError
from cluster.log_shipper.record import Record, Source, gelf, nanoseconds, plain
from cluster.machinery.log_receiver import Receiver
from cluster.net.proxy_environment import proxy_for, proxy_login
from cluster.net.server_verification import verifying_context

TIMEOUT = 30.0
REFUSALS = frozenset({400, 413, 422})
"""Statuses that reject the content itself. Others, such as a wrong password or path, are retried."""


class HttpOutput:
    """One connection, kept open."""

    def __init__(self, receiver: Receiver) -> None:
        self._receiver = receiver
        host, port = receiver.servers[0]
        self._origin = f"{receiver.transport}://{f'[{host}]' if ':' in host else host}:{port}"
        self._proxy = proxy_for(self._origin, os.environ)
        self._connection: http.client.HTTPConnection | None = None
        self._send: Callable[[Sequence[Record]], None] = {
            "http": self._plain,
            "loki": self._loki,
            "opensearch": self._opensearch,
            "gelf": self._gelf,
        }[receiver.kind]

    def send(self, records: Sequence[Record]) -> None:
        self._send(records)

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def _plain(self, records: Sequence[Record]) -> None:
        body = b"".join(orjson.dumps(plain(record), option=orjson.OPT_APPEND_NEWLINE) for record in records)
        self._post(f"/{self._receiver.path}", "application/x-ndjson", body)

    def _gelf(self, records: Sequence[Record]) -> None:
        """Send GELF, which allows only one message per request."""
        for number, record in enumerate(records):
            try:
                self._post(f"/{self._receiver.path or 'gelf'}", "application/json", orjson.dumps(gelf(record)))
            except RetryableError as error:
                raise RetryableError(str(error), records[number:]) from error
            except RefusedError as error:
                if number == 0:
                    raise
                raise RetryableError(str(error), records[number:]) from error

    def _loki(self, records: Sequence[Record]) -> None:
        streams: dict[tuple[Source, str], list[list[str]]] = {}
        for record in records:
            line = [str(nanoseconds(record.time)), record.text]
            streams.setdefault((record.source, record.stream), []).append(line)
        reported = [
            {"stream": _loki_labels(source, stream), "values": lines} for (source, stream), lines in streams.items()
        ]
        self._post(
            f"/{self._receiver.path or 'loki/api/v1/push'}", "application/json", orjson.dumps({"streams": reported})
        )

    def _opensearch(self, records: Sequence[Record]) -> None:
        """Send a bulk request. Record IDs make repeated sends idempotent."""
        lines = []
        for record in records:
            lines += [orjson.dumps({"create": {"_id": record.id}}), orjson.dumps(plain(record))]
        response = self._post(f"/{self._receiver.path}/_bulk", "application/x-ndjson", b"\n".join(lines) + b"\n")
        try:
            results = [next(iter(item.values())) for item in orjson.loads(response)["items"]]
        except (ValueError, KeyError, TypeError, AttributeError, StopIteration) as error:
            raise RetryableError(f"the bulk response has no list of results: {error!r}") from error
        left = [
            (record, result)
            for record, result in zip(records, results, strict=False)
            if result.get("status", 500) >= 300 and result.get("status") != 409  # 409: already stored
        ]
        if not left:
            return
        message = str(left[0][1].get("error") or left[0][1])[:300]
        if all(result.get("status") in REFUSALS for _, result in left):
            raise RefusedError(message)
        raise RetryableError(message, [record for record, _ in left])

    def _post(self, path: str, content_type: str, body: bytes) -> bytes:
        headers = {"Content-Type": content_type, "User-Agent": "hanse-log-shipper", **self._auth_headers()}
        if tenant := dict(self._receiver.options).get("tenant"):
            headers["X-Scope-OrgID"] = tenant
        if len(body) > 1024 and self._receiver.kind != "gelf":
            body, headers["Content-Encoding"] = gzip.compress(body, 1), "gzip"
        if self._proxy and self._receiver.transport == "http":  # most proxies allow tunnels only to HTTPS
            path, headers = self._origin + path, headers | proxy_login(self._proxy)
        try:
            connection = self._connection or self._connect()
            self._connection = connection
            connection.request("POST", path, body, headers)
            response = connection.getresponse()
            content = response.read()
        except (OSError, http.client.HTTPException) as error:
            self.close()
            raise RetryableError(f"{type(error).__name__}: {error}") from error
        if response.status < 300:
            return content
        message = f"{response.status} {response.reason}: {content[:300].decode(errors='replace').strip()}"
        raise RefusedError(message) if response.status in REFUSALS else RetryableError(message)

    def _connect(self) -> http.client.HTTPConnection:
        server, proxy = self._receiver.servers[0], urlsplit(self._proxy)
        host, port = (proxy.hostname, proxy.port or 80) if proxy.hostname else server
        if self._receiver.transport == "http":
            return http.client.HTTPConnection(host, port, timeout=TIMEOUT)
        connection = http.client.HTTPSConnection(host, port, timeout=TIMEOUT, context=tls(self._receiver))
        if self._proxy:
            connection.set_tunnel(server[0], server[1], proxy_login(self._proxy))
        return connection

    def _auth_headers(self) -> Mapping[str, str]:
        try:
            credentials = self._receiver.credentials()
        except OSError as error:
            raise RetryableError(f"cannot read the credentials: {error}") from error
        if not credentials:
            return {}
        if ":" in credentials:
            return {"Authorization": f"Basic {base64.b64encode(credentials.encode()).decode()}"}
        return {"Authorization": f"Bearer {credentials}"}


def tls(receiver: Receiver) -> ssl.SSLContext:
    """Return the TLS context for a receiver. Raises OSError if its CA file cannot be read."""
    return verifying_context(cafile=receiver.ca_file)


def _loki_labels(source: Source, stream: str) -> dict[str, Any]:
    """Return a small label set, because Loki creates one stream per combination."""
    known = {
        "cluster": source.cluster,
        "node": source.node,
        "namespace": source.namespace,
        "pod": source.pod,
        "container": source.container,
        "unit": source.unit,
        "stream": stream,
    }
    return {key: value for key, value in known.items() if value}
