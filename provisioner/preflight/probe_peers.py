"""
Listen on ports for a limited time, or probe other hosts and print the results as JSON.

This script runs on a host and needs only the standard library. It sends packets only to the hosts in the request.

    listen   {"ports": [2380], "address": "10.0.0.1", "seconds": 5}
    call     {"targets": [{"address": "10.0.0.2", "ports": [2380], "size": 1500}], "seconds": 3}
"""

import contextlib
import json
import os
import select
import socket
import struct
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any


def listen(request: "dict[str, Any]") -> None:
    family = socket.AF_INET6 if ":" in request["address"] else socket.AF_INET
    end = time.monotonic() + request["seconds"]
    with contextlib.ExitStack() as stack:
        sockets = []
        for port in request["ports"]:
            with contextlib.suppress(OSError):  # another program has the port and accepts the probes
                sockets.append(stack.enter_context(socket.create_server((request["address"], port), family=family)))
        while (left := end - time.monotonic()) > 0:
            for ready in select.select(sockets, [], [], left)[0]:
                ready.accept()[0].close()


def reaches(address: str, port: int, end: float) -> bool:
    while True:
        try:
            socket.create_connection((address, port), timeout=max(0.1, min(1.0, end - time.monotonic()))).close()
        except OSError:  # the listener may not have started yet
            if time.monotonic() > end:
                return False
            time.sleep(0.05)
        else:
            return True


def source_for(address: str) -> str:
    """Return the address from which this host's connections to another come, or "" without a route. Sends nothing."""
    with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.connect((address, 9))
        except OSError:
            return ""
        return str(probe.getsockname()[0])


def checksum(data: bytes) -> int:
    """Return the Internet checksum (RFC 1071) of an even number of bytes."""
    total: int = sum(struct.unpack(f"!{len(data) // 2}H", data))
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    return ~total & 0xFFFF


def ping(address: str, size: int, tries: int) -> "float | None":
    """Return the round-trip time of an unfragmented ping of `size` bytes, or None if there is no reply."""
    is_ipv6 = ":" in address
    family, protocol = (socket.AF_INET6, 58) if is_ipv6 else (socket.AF_INET, 1)
    payload = max(16, size - (48 if is_ipv6 else 28))
    number = (os.getpid() ^ threading.get_ident()) & 0xFFFF
    with socket.socket(family, socket.SOCK_RAW, protocol) as raw:
        # IP_MTU_DISCOVER (10) and IPV6_MTU_DISCOVER (23), value DO (2): Python has no names for them.
        raw.setsockopt(41 if is_ipv6 else 0, 23 if is_ipv6 else 10, 2)
        for sequence in range(tries):
            header = struct.pack("!BBHHH", 128 if is_ipv6 else 8, 0, 0, number, sequence)
            body = b"\0" * (payload - payload % 2)
            if not is_ipv6:  # the kernel computes the checksum of ICMPv6
                header = struct.pack("!BBHHH", 8, 0, checksum(header + body), number, sequence)
            started = time.monotonic()
            try:
                raw.sendto(header + body, (address, 0))
            except OSError:
                return None  # larger than the MTU of the interface or the path
            end = started + 0.7
            while (left := end - time.monotonic()) > 0:
                raw.settimeout(left)
                try:
                    reply = raw.recv(65536)
                except OSError:
                    break
                echo = reply if is_ipv6 else reply[(reply[0] & 15) * 4 :]
                if echo[:1] == (b"\x81" if is_ipv6 else b"\0") and struct.unpack_from("!HH", echo, 4) == (
                    number,
                    sequence,
                ):
                    return time.monotonic() - started
    return None


def call(request: "dict[str, Any]") -> "list[dict[str, Any]]":
    def probe(target: "dict[str, Any]") -> "dict[str, Any]":
        end = time.monotonic() + request["seconds"]
        closed = [port for port in target["ports"] if not reaches(target["address"], port, end)]
        small = ping(target["address"], 84, 3)
        large = ping(target["address"], target["size"], 3)
        return {
            "closed": closed,
            "seconds": small,
            "full_mtu": large is not None,
            "from": source_for(target["address"]),
        }

    with ThreadPoolExecutor(len(request["targets"])) as pool:
        return list(pool.map(probe, request["targets"]))


if __name__ == "__main__":
    arguments = json.loads(sys.argv[2])
    if sys.argv[1] == "listen":
        listen(arguments)
    else:
        print(json.dumps(call(arguments)))  # noqa: T201 - the provisioner reads stdout
