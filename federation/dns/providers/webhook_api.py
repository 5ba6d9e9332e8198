"""
The records behind a webhook provider of external-dns.

Providers skip what they cannot store without an error, so every write is read back. They get their own endpoints back
unchanged in updates and deletions, because some keep IDs in them.
Source: external-dns, provider/webhook and api/webhook.yaml.
"""

import json
from collections.abc import Sequence
from typing import Any

import aiohttp

from cluster.net.proxy_connections import session_for
from federation.dns.edits import Edit, is_within, plain_record, values_of
from federation.dns.providers.plain_zone import EditsRejected, Throttled
from federation.dns.providers.provider import ProviderError
from federation.dns.recordsets import RecordSet, zone_text

MEDIA_TYPE = "application/external.dns.webhook+json;version=1"
TIMEOUT = aiohttp.ClientTimeout(total=60, sock_connect=5)
Endpoint = dict[str, Any]
Endpoints = dict[tuple[str, str], list[Endpoint]]
"""By name and type. Some providers return one endpoint for each value."""


class WebhookApi:
    """See RecordApi."""

    title = "the webhook"
    min_ttl: int | None = None
    batch_values = 200
    max_values: int | None = None

    def __init__(self, zone: str, url: str) -> None:
        self._zone, self._url = zone, url.rstrip("/")
        self._endpoints: Endpoints = {}

    async def check(self) -> Sequence[str]:
        domains = await self._request("GET", "/") or {}
        try:
            is_included, is_excluded = (
                any(is_within(self._zone, domain.strip(". ").lower()) for domain in domains.get(key) or ())
                for key in ("include", "exclude")
            )
        except (AttributeError, TypeError) as error:
            raise ProviderError(f"the webhook at {self._url} sent an invalid domain filter") from error
        if is_excluded or (domains.get("include") and not is_included):
            raise ProviderError(f"the domain filter of the webhook at {self._url} does not include {self._zone}")
        return ()

    async def read(self) -> Sequence[RecordSet]:
        self._endpoints = self._grouped(await self._request("GET", "/records"))
        return [_record(self._endpoints, *key) for key in self._endpoints]

    async def write(self, edits: Sequence[Edit]) -> None:
        wanted = [_endpoint(edit.after) for edit in edits if edit.after]
        adjusted = self._grouped(await self._request("POST", "/adjustendpoints", wanted)) if wanted else {}
        _require_values(edits, adjusted, "does not support")
        changes: dict[str, list[Endpoint]] = {}
        for edit in edits:
            old, new = (endpoints.get((edit.name, edit.type), []) for endpoints in (self._endpoints, adjusted))
            if old and new:  # providers pair the two lists by position
                parts = {"updateOld": [_merged(old)], "updateNew": [_merged(new)]}
            else:
                parts = {"create": new} if new else {"delete": old}
            for part, endpoints in parts.items():
                changes.setdefault(part, []).extend(endpoints)
        try:
            await self._request("POST", "/records", changes)
        except EditsRejected as error:
            if not wanted:
                raise
            ttl = min(endpoint["recordTTL"] for endpoint in wanted)
            raise EditsRejected(f"{error}. If a TTL of {ttl} s is too low, set ttl in a ClusterDNSPolicy") from error
        await self.read()
        _require_values(edits, self._endpoints, "accepted but does not show")

    def _grouped(self, endpoints: Any) -> Endpoints:
        grouped: Endpoints = {}
        try:
            for endpoint in endpoints or ():
                name = endpoint["dnsName"].rstrip(".").lower().replace("\\052", "*")
                grouped.setdefault((name, endpoint["recordType"]), []).append(endpoint)
            for key in grouped:
                _record(grouped, *key)
        except (AttributeError, KeyError, TypeError, ValueError) as error:
            raise ProviderError(f"the webhook at {self._url} sent invalid endpoints: {error!r}") from error
        return grouped

    async def _request(self, method: str, path: str, body: object = None) -> Any:
        headers = {"Accept": MEDIA_TYPE, **({} if body is None else {"Content-Type": MEDIA_TYPE})}
        data = None if body is None else json.dumps(body).encode()
        try:
            async with (
                session_for(self._url, timeout=TIMEOUT) as session,
                session.request(method, self._url + path, data=data, headers=headers) as response,
            ):
                content = await response.read()
        except (aiohttp.ClientError, TimeoutError) as error:
            raise ProviderError(f"cannot reach the webhook at {self._url}: {str(error) or 'timed out'}") from error
        if response.status >= 300:
            # The protocol has the same status, 500, for an invalid record and for an outage.
            kind = Throttled if response.status == 429 else EditsRejected if method == "POST" else ProviderError
            raise kind(f"the webhook at {self._url} answers {method} {path} with HTTP {response.status}; see its log")
        if path == "/" and response.headers.get("Content-Type", "").replace(" ", "") != MEDIA_TYPE:
            raise ProviderError(f"{self._url} is not a webhook of external-dns: its content type is not {MEDIA_TYPE}")
        try:
            return None if (method, path) == ("POST", "/records") else json.loads(content)
        except ValueError as error:
            raise ProviderError(f"the webhook at {self._url} answers {method} {path} with invalid JSON") from error


def _endpoint(record: RecordSet) -> Endpoint:
    targets = [zone_text(record.type, value).removesuffix(".") for value in values_of(record)]
    return {"dnsName": record.name, "recordType": record.type, "recordTTL": record.ttl, "targets": targets}


def _merged(endpoints: Sequence[Endpoint]) -> Endpoint:
    return {**endpoints[0], "targets": [target for endpoint in endpoints for target in endpoint.get("targets") or ()]}


def _record(endpoints: Endpoints, name: str, rtype: str) -> RecordSet:
    endpoint = _merged(endpoints.get((name, rtype)) or [{}])
    return plain_record(name, rtype, int(endpoint.get("recordTTL") or 0), endpoint["targets"])


def _require_values(edits: Sequence[Edit], endpoints: Endpoints, problem: str) -> None:
    for edit in edits:
        if values_of(_record(endpoints, edit.name, edit.type)) != values_of(edit.after):
            raise EditsRejected(f"the webhook {problem} the change to the {edit.type} records of {edit.name}")
