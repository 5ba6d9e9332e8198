"""Find the hosts that claim an IP address, by sending ARP requests."""

import json
import pathlib
import select
import socket
import struct
import subprocess
import time

EVERY = 0.1  # seconds between requests
_ARP, _REQUEST, _REPLY = 0x0806, 1, 2
_HEADER = struct.pack("!HHBB", 1, 0x0800, 6, 4)  # Ethernet, IPv4, and their address lengths


def seconds_with_two_holders(address: str, seconds: float) -> float:
    """Return for how many of `seconds` more than one host replied."""
    [way] = json.loads(subprocess.run(["ip", "-j", "route", "get", address], capture_output=True, check=True).stdout)
    own = bytes.fromhex(pathlib.Path(f"/sys/class/net/{way['dev']}/address").read_text().strip().replace(":", ""))
    requested = socket.inet_aton(address)
    query = _HEADER + struct.pack("!H", _REQUEST) + own + socket.inet_aton(way["prefsrc"]) + bytes(6) + requested
    frame = b"\xff" * 6 + own + struct.pack("!H", _ARP) + query
    overlap, deadline = 0.0, time.monotonic() + seconds
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(_ARP)) as wire:
        wire.bind((way["dev"], _ARP))
        while (began := time.monotonic()) < deadline:
            wire.send(frame)
            if len(_holders(wire, requested, began + EVERY)) > 1:
                overlap += time.monotonic() - began
    return overlap


def _holders(wire: socket.socket, requested: bytes, until: float) -> set[bytes]:
    """Return the MAC addresses that reply before `until`."""
    holders = set()
    while (left := until - time.monotonic()) > 0:
        if not select.select([wire], [], [], left)[0]:
            break
        packet = wire.recv(2048)[14:]
        if packet[6:8] == struct.pack("!H", _REPLY) and packet[14:18] == requested:
            holders.add(packet[8:14])
    return holders
