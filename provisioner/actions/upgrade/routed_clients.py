"""
Print the addresses of other hosts that have a connection to the networks in the arguments, which got a reply.

This script runs on a node and needs only the standard library of Python 3.9. It reads the kernel's tracked connections,
which also has those that ended in the last two minutes. Source: linux/netfilter/nfnetlink_conntrack.h.
"""

import ipaddress
import socket
import struct
import sys
from collections.abc import Iterator

NETFILTER, GET_CONNECTIONS, REQUEST_DUMP, ERROR, DONE = 12, 0x101, 0x301, 2, 3
ORIGINAL_TUPLE, STATUS, ADDRESSES, SEEN_REPLY = 1, 3, 1, 2


def attributes(data: bytes) -> "dict[int, bytes]":
    found = {}
    while data:
        length, kind = struct.unpack_from("=HH", data)
        found[kind & 0x3FFF], data = data[4:length], data[(length + 3) & ~3 :]
    return found


def answered_connections() -> "Iterator[list[bytes]]":
    """Yield the source and the destination of each, before address translation."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETFILTER) as channel:
        channel.send(struct.pack("=IHHII4x", 20, GET_CONNECTIONS, REQUEST_DUMP, 1, 0))
        while data := channel.recv(1 << 18):
            while data:
                length, kind = struct.unpack_from("=IH", data)
                if kind == ERROR:
                    raise OSError(-struct.unpack_from("=i", data, 16)[0], "cannot list the tracked connections")
                if kind == DONE:
                    return
                entry, data = attributes(data[20:length]), data[(length + 3) & ~3 :]
                if int.from_bytes(entry[STATUS], "big") & SEEN_REPLY:
                    yield list(attributes(attributes(entry[ORIGINAL_TUPLE])[ADDRESSES]).values())


def main() -> None:
    networks = list(map(ipaddress.ip_network, sys.argv[1:]))
    clients = {
        str(ipaddress.ip_address(source))
        for source, destination in answered_connections()
        if any(ipaddress.ip_address(destination) in network for network in networks)
    }
    print(*sorted(client for client in clients if not is_own(client)))  # noqa: T201 - the provisioner reads stdout


def is_own(address: str) -> bool:
    """Return whether this host has the address: only then can a socket be bound to it."""
    with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.bind((address, 0))
        except OSError:
            return False
    with open(f"/proc/sys/net/ipv{6 if ':' in address else 4}/ip_nonlocal_bind") as setting:
        return setting.read() == "0\n"  # otherwise it is unknown, and one exception too many breaks nothing


if __name__ == "__main__":
    main()
