"""A client of etcd's JSON gateway. It needs only the standard library, so that the guard stays small."""

import base64
import http.client
import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from cluster.net.server_verification import verifying_context
from cluster.snapshots.guard.decide import Member, Store
from cluster.snapshots.guard.layout import PREFIX

TIMEOUT = 3.0  # seconds


class GatewayError(Exception):
    """etcd did not respond, or rejected the request."""


class Status(NamedTuple):
    has_leader: bool
    size: int
    """Of the database, in bytes."""


class Gateway:
    """Keeps one connection to each URL. All methods raise GatewayError."""

    def __init__(self, pki: Path) -> None:
        self._pki = pki
        self._idle: dict[str, http.client.HTTPSConnection] = {}

    def close(self) -> None:
        while self._idle:
            self._idle.popitem()[1].close()

    def store_id_of_peer(self, peer_url: str) -> str:
        """Unlike the client port, the peer port responds before the member has ever had a quorum."""
        return self._request(peer_url, "peer", "/members", None)[0].get("X-Etcd-Cluster-ID", "")

    def read(self, url: str, prefix: str = PREFIX) -> tuple[Store, dict[str, str]]:
        """Return the member's store and the guards' keys in it. This needs no quorum."""
        end = prefix[:-1] + chr(ord(prefix[-1]) + 1)
        response = self._call(url, "kv/range", key=_encoded(prefix), range_end=_encoded(end), serializable=True)
        header = response["header"]
        keys = {_decoded(entry["key"]): _decoded(entry.get("value", "")) for entry in response.get("kvs", ())}
        return Store(f"{int(header['cluster_id']):x}", int(header["revision"])), keys

    def status(self, url: str) -> Status:
        response = self._call(url, "maintenance/status")
        return Status(bool(int(response.get("leader", 0))), int(response["dbSize"]))

    def put(self, url: str, key: str, value: str = "") -> None:
        self._call(url, "kv/put", key=_encoded(key), value=_encoded(value))

    def delete(self, url: str, key: str) -> None:
        self._call(url, "kv/deleterange", key=_encoded(key))

    def members(self, url: str) -> list[Member]:
        return [
            Member(
                entry.get("name", ""),
                entry["peerURLs"][0],
                next(iter(entry.get("clientURLs", ())), ""),
                entry["ID"],
                entry.get("isLearner", False),
            )
            for entry in self._call(url, "cluster/member/list")["members"]
        ]

    def add_learner(self, url: str, peer_url: str) -> None:
        self._call(url, "cluster/member/add", peerURLs=[peer_url], isLearner=True)

    def promote(self, url: str, member: Member) -> None:
        self._call(url, "cluster/member/promote", ID=member.id)

    def remove(self, url: str, member: Member) -> None:
        self._call(url, "cluster/member/remove", ID=member.id)

    def _call(self, url: str, method: str, **request: object) -> Any:
        return json.loads(self._request(url, "healthcheck-client", f"/v3/{method}", request)[1])

    def _request(
        self, url: str, certificate: str, path: str, request: Mapping[str, object] | None
    ) -> tuple[http.client.HTTPMessage, bytes]:
        connection = self._idle.pop(url, None)
        is_reused = connection is not None
        try:
            connection = connection or self._connect(url, certificate)
            connection.request(*(("GET", path) if request is None else ("POST", path, json.dumps(request))))
            response = connection.getresponse()
            content = response.read()
        except (OSError, http.client.HTTPException) as error:
            if connection:
                connection.close()
            if is_reused and not isinstance(error, TimeoutError):  # the server has closed the idle connection
                return self._request(url, certificate, path, request)
            raise GatewayError(f"{url} does not respond: {error}") from error
        self._idle[url] = connection
        if response.status != http.HTTPStatus.OK:
            raise GatewayError(f"{url}{path}: {content.decode(errors='replace')[:200]}")
        return response.headers, content

    def _connect(self, url: str, certificate: str) -> http.client.HTTPSConnection:
        """Read the files each time, because they are renewed."""
        tls = verifying_context(cafile=self._pki / "ca.crt")
        tls.load_cert_chain(self._pki / f"{certificate}.crt", self._pki / f"{certificate}.key")
        return http.client.HTTPSConnection(urlsplit(url).netloc, timeout=TIMEOUT, context=tls)


def _encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def _decoded(text: str) -> str:
    return base64.b64decode(text).decode()
