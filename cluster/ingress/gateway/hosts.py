"""Intersect the hostnames of listeners and routes. A wildcard matches one or more labels."""

from collections.abc import Sequence

from cluster.ingress.routes import ANY_HOST, Host, Labels


def host_of(name: str | None) -> Host:
    if not name:
        return ANY_HOST
    name = name.lower()
    return Host(name.removeprefix("*."), Labels.MANY) if name.startswith("*.") else Host(name)


def shared(listener: Host, names: Sequence[str]) -> tuple[Host, ...]:
    """Return the hosts that a route with these hostnames serves on a listener. Empty if none match."""
    if not names:
        return (listener,)
    intersections = (_host_intersection(listener, host_of(name)) for name in names)
    return tuple(dict.fromkeys(host for host in intersections if host is not None))


def _host_intersection(host: Host, other: Host) -> Host | None:
    if host == other or _covers(host, other):
        return other
    return host if _covers(other, host) else None


def _covers(wide: Host, narrow: Host) -> bool:
    if wide.wildcard is Labels.NONE:
        return False
    if narrow.wildcard is Labels.NONE:
        return wide.matches(narrow.name)
    return not wide.name or narrow.name.endswith(f".{wide.name}")
