"""
Select the proxy for a URL from HTTPS_PROXY, HTTP_PROXY and NO_PROXY, following Go's rules. No I/O.

Users set these variables for kubectl. Python's rules differ: no CIDRs, no ports and no loopback exemption. Source:
golang.org/x/net/http/httpproxy.
"""

import base64
import ipaddress
from collections.abc import Mapping
from urllib.parse import unquote_to_bytes, urlsplit

_PORTS = {"http": 80, "https": 443}


def proxy_for(url: str, environment: Mapping[str, str]) -> str:
    """Return the proxy's URL, or an empty string for a direct connection."""
    parts = urlsplit(url)
    chosen = _read_variable(environment, f"{parts.scheme}_proxy")
    if not chosen or _bypasses_proxy(parts.hostname or "", parts.port or _PORTS.get(parts.scheme, 0), environment):
        return ""
    return chosen if "://" in chosen else f"http://{chosen}"


def proxy_login(proxy: str) -> dict[str, str]:
    """Return the header for the user and password in an HTTP proxy's URL, if it has any."""
    parts = urlsplit(proxy)
    if not (parts.username or parts.password):
        return {}
    login = unquote_to_bytes(f"{parts.username}:{parts.password or ''}")
    return {"Proxy-Authorization": f"Basic {base64.b64encode(login).decode()}"}


def _read_variable(environment: Mapping[str, str], name: str) -> str:
    return environment.get(name.upper()) or environment.get(name) or ""


def _bypasses_proxy(host: str, port: int, environment: Mapping[str, str]) -> bool:
    address = _address(host)
    if host == "localhost" or (address is not None and address.is_loopback):
        return True
    entries = [entry.strip().lower() for entry in _read_variable(environment, "no_proxy").split(",")]
    if "*" in entries:
        return True
    return any(_matches_entry(entry, _ascii(host.lower()), address, port) for entry in entries if entry)


def _matches_entry(
    entry: str, host: str, address: "ipaddress.IPv4Address | ipaddress.IPv6Address | None", port: int
) -> bool:
    """Match a NO_PROXY entry: a CIDR, `IP:PORT`, `example.com` (with subdomains) or `.example.com` (only them)."""
    if "/" in entry:
        try:
            return address is not None and address in ipaddress.ip_network(entry, strict=False)
        except ValueError:
            return False
    name, colon, number = entry.rpartition(":")
    if _address(entry) is not None or not colon:
        name, number = entry, ""  # the colons belong to an IPv6 address
    if number and number != str(port):
        return False
    name = name.removeprefix("[").removesuffix("]")
    if (own := _address(name)) is not None:
        return own == address
    if address is not None or not name:
        return False
    name = _ascii(name[1:] if name.startswith("*.") else name)
    return host.endswith(name if name.startswith(".") else f".{name}") or host == name


def _address(text: str) -> "ipaddress.IPv4Address | ipaddress.IPv6Address | None":
    try:
        parsed = ipaddress.ip_address(text)
    except ValueError:
        return None
    return getattr(parsed, "ipv4_mapped", None) or parsed


def _ascii(name: str) -> str:
    """Return the name in its IDNA form."""
    try:
        return name if name.isascii() else name.encode("idna").decode()
    except UnicodeError:
        return name
