"""Listen for address announcements from other hosts (ARP, RFC 5227; neighbour advertisements, RFC 4861)."""

import asyncio
import socket
import struct
from collections.abc import Callable
from pathlib import Path

_ARP = 0x0806
_SENDER_MAC, _SENDER_ADDRESS = slice(22, 28), slice(28, 32)
_ADVERTISEMENT = 136
_FILTER = 1  # ICMP6_FILTER, not defined in Python: one bit per blocked type


def sender_of(frame: bytes) -> tuple[str, str]:
    """Return the sender's (address, MAC) from an ARP frame, or empty strings if it has no sender address."""
    if len(frame) < 42 or frame[_SENDER_ADDRESS] == b"\0" * 4:
        return "", ""
    return socket.inet_ntoa(frame[_SENDER_ADDRESS]), frame[_SENDER_MAC].hex(":")


def advertiser_of(message: bytes) -> tuple[str, str]:
    """Return the (address, MAC) from a neighbour advertisement, which starts at its ICMP header."""
    if len(message) < 32 or message[0] != _ADVERTISEMENT or message[24:26] != b"\2\1":
        return "", ""
    return socket.inet_ntop(socket.AF_INET6, message[8:24]), message[26:32].hex(":")


async def ipv6_claims_of_others(interface: str, on_claim: Callable[[str, str], None]) -> None:
    """Like `claims_of_others`, for IPv6."""
    own = (await asyncio.to_thread(Path(f"/sys/class/net/{interface}/address").read_text)).strip()
    with socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6) as channel:
        unwanted = bytearray(b"\xff" * 32)
        word, bit = divmod(_ADVERTISEMENT, 32)
        struct.pack_into("=I", unwanted, 4 * word, 0xFFFFFFFF ^ (1 << bit))
        channel.setsockopt(socket.IPPROTO_ICMPV6, _FILTER, bytes(unwanted))
        channel.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, interface.encode())
        channel.setblocking(False)
        loop = asyncio.get_running_loop()
        while True:
            address, mac = advertiser_of(await loop.sock_recv(channel, 2048))
            if address and mac != own:
                on_claim(address, mac)


async def claims_of_others(interface: str, on_claim: Callable[[str, str], None]) -> None:
    """Call `on_claim` with the address and MAC of every other ARP sender until cancelled. Raises OSError."""
    own = (await asyncio.to_thread(Path(f"/sys/class/net/{interface}/address").read_text)).strip()
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(_ARP)) as channel:
        channel.bind((interface, _ARP))
        channel.setblocking(False)
        loop = asyncio.get_running_loop()
        while True:
            address, mac = sender_of(await loop.sock_recv(channel, 2048))
            if address and mac != own:
                on_claim(address, mac)
