"""
Parse federation, stub domain and upstream settings from flags and from the ConfigMap
kube-system/kube-dns, which has the same keys as in kube-dns. No I/O.

    federations          prod=fed.example.com,test=test.example.com
    stubDomains          {"fed.example.com": ["192.0.2.1:53", "192.0.2.2"]}
    upstreamNameservers  ["192.0.2.53"]
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from cluster.dns.names import MAX_LABEL, encode_name
from cluster.dns.server_addresses import Resolver, read_server

MAX_UPSTREAMS = 3
"""As in kube-dns."""


class ConfigError(ValueError):
    """A DNS setting is invalid. The message names the setting and the reason."""


@dataclass(frozen=True, slots=True)
class NameSettings:
    federations: Mapping[str, str] = field(default_factory=dict)
    """Name -> DNS domain."""
    stub_domains: Mapping[str, Sequence[Resolver]] = field(default_factory=dict)
    """Zone -> resolvers for names in that zone, in query order."""
    upstream: Sequence[Resolver] = ()
    """Resolvers for all other names. If empty, the host's resolvers are used."""

    def over(self, base: "NameSettings") -> "NameSettings":
        """Return these settings merged over `base`."""
        return NameSettings(
            {**base.federations, **self.federations},
            {**base.stub_domains, **self.stub_domains},
            self.upstream or base.upstream,
        )


def read_config_map(data: Mapping[str, str]) -> NameSettings:
    """Parse the ConfigMap data, ignoring missing and empty keys. Raises ConfigError."""
    stubs = _json(data, "stubDomains")
    if not isinstance(stubs, dict | None):
        raise ConfigError("stubDomains must be a JSON object that maps zones to servers")
    upstream = read_resolvers("upstreamNameservers", _json(data, "upstreamNameservers") or [])
    if len(upstream) > MAX_UPSTREAMS:
        raise ConfigError(f"upstreamNameservers names {len(upstream)} servers; at most {MAX_UPSTREAMS} are allowed")
    return NameSettings(
        read_federations(data.get("federations") or ""),
        {
            _zone("stubDomains", zone): _require_servers(zone, read_resolvers(f"stubDomains {zone}", servers))
            for zone, servers in (stubs or {}).items()
        },
        upstream,
    )


def read_federations(text: str) -> dict[str, str]:
    """Parse `NAME=DOMAIN,NAME=DOMAIN`. Raises ConfigError."""
    zones: dict[str, str] = {}
    for part in filter(None, (part.strip() for part in text.split(","))):
        name, _, domain = (side.strip() for side in part.partition("="))
        if not domain or not _is_label(name):
            raise ConfigError(f"federations: {part!r} is not NAME=DOMAIN, e.g. prod=fed.example.com")
        zones[name.lower()] = _zone("federations", domain)
    return zones


def read_forward_zone(text: str) -> tuple[str, list[Resolver]]:
    """Parse `ZONE=ADDRESS[:PORT],ADDRESS…`. Raises ConfigError."""
    zone, _, servers = text.partition("=")
    return _zone("forwarded zone", zone), _require_servers(zone, read_resolvers(f"zone {zone}", servers.split(",")))


def _require_servers(zone: str, servers: list[Resolver]) -> list[Resolver]:
    if not servers:
        raise ConfigError(f"zone {zone} has no servers; write ZONE=ADDRESS[:PORT]")
    return servers


def read_resolvers(setting: str, value: object) -> list[Resolver]:
    """Parse one server address or a list of them. Raises ConfigError."""
    if isinstance(value, str):
        value = [value]
    if not isinstance(value, list):
        raise ConfigError(f"{setting}: expected a list of servers, got {value!r}")
    return [_resolver(setting, str(entry).strip()) for entry in value if str(entry).strip()]


def _resolver(setting: str, text: str) -> Resolver:
    try:
        return read_server(text)
    except ValueError:
        raise ConfigError(f"{setting}: {text!r} is not ADDRESS or ADDRESS:PORT, e.g. 192.0.2.1:53") from None


def _json(data: Mapping[str, str], key: str) -> object:
    """Return the JSON value of a key, or None if the key is not set."""
    text = (data.get(key) or "").strip()
    try:
        return json.loads(text) if text else None
    except ValueError as error:
        raise ConfigError(f"{key} is not JSON: {error}") from None


def _zone(setting: str, text: str) -> str:
    stripped = text.strip().rstrip(".").lower()
    try:
        encode_name(stripped)
    except ValueError as error:
        raise ConfigError(f"{setting}: {error}") from None
    if not stripped:
        raise ConfigError(f"{setting}: the name of a zone is empty")
    return stripped


def _is_label(text: str) -> bool:
    return 1 <= len(text) <= MAX_LABEL and "." not in text and text.isascii()


def stub_zones(settings: NameSettings) -> Iterable[tuple[bytes, Sequence[Resolver]]]:
    return [(encode_name(zone), servers) for zone, servers in settings.stub_domains.items()]
