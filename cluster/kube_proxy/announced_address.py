"""
Manage an IP address that moves between hosts: add it to an interface and announce it on the link.

IPv4 uses gratuitous ARP, and IPv6 unsolicited neighbour advertisements. Needs CAP_NET_ADMIN and CAP_NET_RAW.
"""

import socket
import struct
import subprocess
from collections.abc import Iterable
from dataclasses import dataclass
from ipaddress import IPv4Interface, IPv6Address, IPv6Interface
from pathlib import Path
from typing import Any

import orjson

from cluster.net.families import FAMILIES, IPV4, Family, family_of

ANNOUNCEMENTS = (0.0, 0.2, 1.0, 2.0, 3.0, 4.0, 5.0, 7.0, 10.0)
"""Announcement times in seconds after acquiring the address. A host that is shutting down may still claim it."""
REFRESH = 30.0  # seconds between later announcements, because switch entries expire
_SKIP_DAD: dict[int, tuple[str, ...]] = {4: (), 6: ("nodad",)}
PROPAGATION_DELAY = 1.2
"""
Seconds until neighbours use the new holder. Linux ignores updates within one second of the previous one, so a repeated
announcement is needed.
"""


@dataclass(frozen=True, slots=True)
class VirtualAddress:
    address: IPv4Interface | IPv6Interface
    interface: str

    def __str__(self) -> str:
        return f"{self.address} on {self.interface}"


class VirtualAddressError(Exception):
    """The address cannot be added to or removed from the interface."""


def on_present_interface(address: IPv4Interface, interface: str) -> VirtualAddress:
    """Use the interface on whose link the address is if the named one is gone, as after an upgrade that renames it."""
    if all(name != interface for _, name in socket.if_nameindex()):
        links = (row for row in _list_addresses(IPV4) for held in row.get("addr_info", ()) if _covers(held, address))
        interface = next((str(row["ifname"]) for row in links), interface)
    return VirtualAddress(address, interface)


def _covers(held: dict[str, Any], address: IPv4Interface) -> bool:
    return "local" in held and address.ip in IPv4Interface(f"{held['local']}/{held['prefixlen']}").network


def arp_announcement(mac: bytes, address: bytes) -> bytes:
    """Build a gratuitous ARP frame (RFC 5227)."""
    broadcast = b"\xff" * 6
    ethernet = broadcast + mac + struct.pack("!H", 0x0806)
    return ethernet + struct.pack("!HHBBH", 1, 0x0800, 6, 4, 1) + mac + address + b"\0" * 6 + address


def neighbour_advertisement(mac: bytes, address: bytes) -> bytes:
    """Build an unsolicited IPv6 neighbour advertisement with the override flag (RFC 4861, 7.2.6)."""
    all_nodes = IPv6Address("ff02::1").packed
    message = struct.pack("!BBHI", 136, 0, 0, 0x20000000) + address + struct.pack("!BB", 2, 1) + mac
    covered = address + all_nodes + struct.pack("!II", len(message), 58) + message
    total = sum(struct.unpack(f"!{len(covered) // 2}H", covered))
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    message = message[:2] + struct.pack("!H", 0xFFFF ^ total) + message[4:]
    header = struct.pack("!IHBB", 6 << 28, len(message), 58, 255) + address + all_nodes
    return b"\x33\x33\0\0\0\1" + mac + struct.pack("!H", 0x86DD) + header + message


def announce(wanted: VirtualAddress) -> None:
    mac = bytes.fromhex(Path(f"/sys/class/net/{wanted.interface}/address").read_text().strip().replace(":", ""))
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as channel:
        channel.bind((wanted.interface, 0))
        build_frame = arp_announcement if wanted.address.version == 4 else neighbour_advertisement
        channel.send(build_frame(mac, wanted.address.ip.packed))


def _ip(*arguments: str) -> str:
    done = subprocess.run(["ip", *arguments], capture_output=True, text=True, check=False)
    if done.returncode:
        raise VirtualAddressError(
            f"`ip {' '.join(arguments)}` failed: {done.stderr.strip()}. "
            "Check the address and the interface; the process needs CAP_NET_ADMIN."
        )
    return done.stdout


def remove_all(addresses: Iterable[str], *, but_on: str = "") -> None:
    """Remove the addresses from every interface except `but_on`. Raises VirtualAddressError."""
    gone = set(addresses)
    for family in FAMILIES if gone else ():
        for row in _list_addresses(family):
            for known in row.get("addr_info", ()) if row["ifname"] != but_on else ():
                if known.get("local") in gone and known.get("prefixlen") == family.bits:
                    _ip("address", "del", f"{known['local']}/{family.bits}", "dev", row["ifname"])


def _list_addresses(family: Family, *location: str) -> list[dict[str, Any]]:
    rows: list[dict[str, Any]] = orjson.loads(_ip("-j", f"-{family.version}", "address", "show", *location) or "[]")
    return rows


def held_on(interface: str) -> set[str]:
    """Return the interface's IPv4 and IPv6 addresses, except link-local ones. Raises VirtualAddressError."""
    rows = [row for family in FAMILIES for row in _list_addresses(family, "dev", interface)]
    return {a["local"] for row in rows for a in row.get("addr_info", ()) if a.get("scope") != "link"}


def is_held(wanted: VirtualAddress) -> bool:
    own = str(wanted.address.ip)
    rows = _list_addresses(family_of(own), "dev", wanted.interface)
    return any(a.get("local") == own for row in rows for a in row.get("addr_info", ()))


def put(wanted: VirtualAddress) -> None:
    """Add the address to the interface. Raises VirtualAddressError."""
    # Skip IPv6 duplicate address detection, which takes one second. The Lease already ensures a single holder.
    _ip("address", "replace", str(wanted.address), "dev", wanted.interface, *_SKIP_DAD[wanted.address.version])


def remove(wanted: VirtualAddress) -> bool:
    """Remove the address and return whether it was present. Raises VirtualAddressError."""
    if not is_held(wanted):
        return False
    _ip("address", "del", str(wanted.address), "dev", wanted.interface)
    return True
