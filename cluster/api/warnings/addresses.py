"""Warnings for IP addresses and CIDRs in ambiguous notation."""

import ipaddress
import re

_LEADING_ZEROS = re.compile(r"(?<![0-9a-fA-F:])0+(?=[0-9])", re.ASCII)


def _is_address(value: str) -> bool:
    """Return whether the string is an IP address. Invalid ones are rejected by validation instead."""
    try:
        ipaddress.ip_address(value)
    except ValueError:
        return False
    return True


def of_address(path: str, value: str) -> list[str]:
    try:
        address = ipaddress.ip_address(value)
    except ValueError:
        plain = _LEADING_ZEROS.sub("", value)
        if not _is_address(plain):
            return []
        return [f'{path}: non-standard IP address "{value}" is invalid: use "{plain}"']
    inner = getattr(address, "ipv4_mapped", None)
    if inner is not None:
        return [f'{path}: non-standard IP address "{value}" is invalid: use "{inner}"']
    if address.version == 6 and str(address) != value:
        return [f'{path}: IPv6 address "{value}" should be in RFC 5952 canonical format ("{address}")']
    return []


def of_network(path: str, value: str) -> list[str]:
    try:
        interface = ipaddress.ip_interface(value)
    except ValueError:
        plain = _LEADING_ZEROS.sub("", value)
        if not _is_address(plain.partition("/")[0]):
            return []
        return [f'{path}: non-standard CIDR value "{value}" is invalid: use "{plain}"']
    if interface.ip != interface.network.network_address:
        single_address = f"{interface.ip}/{interface.max_prefixlen}"
        return [
            f'{path}: CIDR value "{value}" is ambiguous in this context '
            f'(should be "{interface.network}" or "{single_address}"?)'
        ]
    if interface.version == 6 and str(interface.network) != value:
        return [f'{path}: IPv6 CIDR value "{value}" should be in RFC 5952 canonical format ("{interface.network}")']
    return []
