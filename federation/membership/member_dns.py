"""
Configures a member's cluster DNS to resolve federation names on request, and reverts that configuration.

Hanse cluster DNS and kube-dns read the ConfigMap kube-system/kube-dns: `federations` has the federation's name and
zone, and `stubDomains` its name servers. For CoreDNS, only the Corefile lines between the federation's markers are
changed. If the provider manages the Corefile and resets it (AKS within a minute, k3s at each start), a key is added to
kube-system/coredns-custom, which it imports. Existing unmanaged settings for the zone are kept and cause an error.
"""

import json
from collections.abc import Mapping
from ipaddress import ip_address

from cluster.api import resources
from cluster.client.rest import ApiClient, get_or_none
from cluster.dns.federations import ConfigError, read_config_map
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import Conflict
from federation.membership.corefile import (
    MemberDnsError,
    MemberDnsSettings,
    block,
    imports_servers,
    server_key,
    with_block,
    with_server,
    without_block,
)

NAMESPACE = "kube-system"
KUBE_DNS, COREDNS, CUSTOM = "kube-dns", "coredns", "coredns-custom"
FEDERATIONS, STUBS, COREFILE = "federations", "stubDomains", "Corefile"
MANAGED_ZONES = "federation.hanse.io/dns"
"""ConfigMap annotation: a JSON object with the zone that was configured for each federation."""
_RECONCILED = ("addonmanager.kubernetes.io/mode", "Reconcile")
"""Label on objects that a provider's add-on manager resets."""
TRIES = 5


def advice(names: MemberDnsSettings) -> list[str]:
    """Return instructions for configuring the member's DNS manually."""
    if names.servers and all(ip_address(address).is_loopback for address, _ in names.servers):
        return [
            f"Its Pods cannot resolve {names.zone}: the name server listens on loopback, which in a Pod is",
            "the Pod itself. Join again with --dns-server=ADDRESS[:PORT], using an address that Pods can reach.",
        ]
    keys = [f'  {FEDERATIONS}: "{names.federation}={names.zone}"']
    keys += [f"  {STUBS}: '{json.dumps({names.zone: names.texts})}'"] if names.servers else []
    return [
        f"Its Pods cannot resolve {names.zone} yet. Use --configure-dns, or add the zone manually",
        f"in the ConfigMap {NAMESPACE}/{KUBE_DNS} (Hanse, kube-dns):",
        *keys,
        f"or in the Corefile of {NAMESPACE}/{COREDNS}:",
        *(f"  {line}" for line in block(names)),
        f"or, where that imports custom files (AKS, k3s), the same in {NAMESPACE}/{CUSTOM}, as the key",
        f"  {server_key(names.federation)}",
    ]


async def configure(member: ApiClient, names: MemberDnsSettings) -> str:
    """
    Configure the member's DNS and return the ConfigMap as namespace/name. Safe to repeat.

    Raises MemberDnsError or ApiError.
    """
    for _ in range(TRIES):
        name, config_map, changed = await _change(member, names)
        try:
            if config_map is None:
                await member.create(resources.CONFIG_MAPS, changed)
            elif changed != config_map:
                await member.update(resources.CONFIG_MAPS, changed)
        except Conflict:
            continue  # another client just created or updated it
        return f"{NAMESPACE}/{name}"
    raise MemberDnsError(f"another client keeps changing {NAMESPACE}/{name}: try again")


async def _change(member: ApiClient, names: MemberDnsSettings) -> tuple[str, Object | None, Object]:
    """Return the name of the ConfigMap to change, with its current and desired content."""
    coredns = await _config_map(member, COREDNS)
    corefile = (coredns or {}).get("data", {}).get(COREFILE)
    if coredns is None or corefile is None:
        config_map = await _config_map(member, KUBE_DNS)
        present = config_map or _empty(KUBE_DNS)
        managed = _managed_zones(present).get(names.federation)
        changed = {**present, "data": with_keys(present.get("data") or {}, names, managed)}
        changed["metadata"] = _annotated_metadata(present, {**_managed_zones(present), names.federation: names.zone})
        return KUBE_DNS, config_map, changed
    if not imports_servers(corefile):
        if _RECONCILED in (coredns["metadata"].get("labels") or {}).items():
            raise MemberDnsError(
                f"{NAMESPACE}/{COREDNS} is managed by the provider's add-on manager, which reverts changes. "
                f"Set {', '.join(names.texts)} as the servers for {names.zone} in the provider's DNS settings"
            )
        return COREDNS, coredns, {**coredns, "data": {**coredns["data"], COREFILE: with_block(corefile, names)}}
    # left over from before the Corefile had the import
    if (bare := without_block(corefile, names.federation)) != corefile:
        await member.update(resources.CONFIG_MAPS, {**coredns, "data": {**coredns["data"], COREFILE: bare}})
    config_map = await _config_map(member, CUSTOM)
    present = config_map or _empty(CUSTOM)
    return CUSTOM, config_map, {**present, "data": with_server(present.get("data") or {}, bare, names)}


async def is_configured(member: ApiClient, federation: str) -> bool:
    """Return whether the member has anything that `configure` adds for this federation. Raises ApiError."""
    config_maps = [await _config_map(member, name) for name in (COREDNS, KUBE_DNS, CUSTOM)]
    return any(_without(config_map, federation) != config_map for config_map in config_maps if config_map)


async def unconfigure(member: ApiClient, federation: str) -> None:
    """Remove everything that `configure` added for this federation. Raises ApiError."""
    for name in (COREDNS, KUBE_DNS, CUSTOM):
        for _ in range(TRIES):
            config_map = await _config_map(member, name)
            changed = None if config_map is None else _without(config_map, federation)
            if changed is None or changed == config_map:
                break
            try:
                await member.update(resources.CONFIG_MAPS, changed)
            except Conflict:
                continue
            break


def _without(config_map: Object, federation: str) -> Object:
    data = dict(config_map.get("data") or {})
    managed = _managed_zones(config_map)
    zone = managed.pop(federation, None)
    if zone is not None:
        kept = [pair for pair in _pairs(data) if pair != f"{federation}={zone}"]
        stubs = {name: servers for name, servers in _stubs(data).items() if name != zone}
        data = _put(data, FEDERATIONS, ",".join(kept))
        data = _put(data, STUBS, json.dumps(stubs) if stubs else "")
    if COREFILE in data:
        data[COREFILE] = without_block(data[COREFILE], federation)
    data.pop(server_key(federation), None)
    if data == (config_map.get("data") or {}):
        return config_map
    return {**config_map, "data": data, "metadata": _annotated_metadata(config_map, managed)}


def with_keys(data: Mapping[str, str], names: MemberDnsSettings, managed: str | None) -> dict[str, str]:
    """Return the kube-dns data with the federation added. `managed` is the previously configured zone. Pure."""
    try:
        present = read_config_map(data)
    except ConfigError as error:
        raise MemberDnsError(f"cannot parse ConfigMap {NAMESPACE}/{KUBE_DNS}: {error}") from error
    other = present.federations.get(names.federation)
    if other not in (None, names.zone, managed):
        raise MemberDnsError(f"{FEDERATIONS} already maps {names.federation} to {other}: remove that first")
    stubs = _stubs(data)
    if managed != names.zone and names.servers and stubs.get(names.zone) not in (None, names.texts):
        raise MemberDnsError(f"{STUBS} has other servers for {names.zone}: remove them first")
    if managed:
        stubs.pop(managed, None)
    if names.servers:
        stubs[names.zone] = names.texts
    pairs = [pair for pair in _pairs(data) if pair.partition("=")[0].strip() != names.federation]
    updated = _put(dict(data), FEDERATIONS, ",".join([*pairs, f"{names.federation}={names.zone}"]))
    return _put(updated, STUBS, json.dumps(stubs) if stubs else "")


def _pairs(data: Mapping[str, str]) -> list[str]:
    return [pair.strip() for pair in (data.get(FEDERATIONS) or "").split(",") if pair.strip()]


def _stubs(data: Mapping[str, str]) -> dict[str, list[str]]:
    text = (data.get(STUBS) or "").strip()
    stubs: dict[str, list[str]] = json.loads(text) if text else {}
    return stubs


def _put(data: dict[str, str], key: str, value: str) -> dict[str, str]:
    rest = {name: text for name, text in data.items() if name != key}
    return {**rest, key: value} if value else rest


def _managed_zones(config_map: Object) -> dict[str, str]:
    text = (config_map["metadata"].get("annotations") or {}).get(MANAGED_ZONES) or ""
    try:
        zones = json.loads(text) if text else {}
    except ValueError:
        return {}
    return {str(key): str(value) for key, value in zones.items()} if isinstance(zones, dict) else {}


def _annotated_metadata(config_map: Object, managed: Mapping[str, str]) -> Object:
    metadata = config_map["metadata"]
    annotations = {key: text for key, text in (metadata.get("annotations") or {}).items() if key != MANAGED_ZONES}
    if managed:
        annotations[MANAGED_ZONES] = json.dumps(dict(sorted(managed.items())))
    return {
        **{key: value for key, value in metadata.items() if key != "annotations"},
        **({"annotations": annotations} if annotations else {}),
    }


def _empty(name: str) -> Object:
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": NAMESPACE}}


async def _config_map(member: ApiClient, name: str) -> Object | None:
    return await get_or_none(member, resources.CONFIG_MAPS, name, NAMESPACE)
