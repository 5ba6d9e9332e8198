"""The grpc action of probes: the Check method of the gRPC health protocol. Messages are upstream's (pkg/probe/grpc)."""

import asyncio

from cluster.kubelet.backoff import format_seconds
from cluster.net.grpc.channel import Channel
from cluster.net.grpc.errors import GrpcError, rpc_error

RECONNECT_SECONDS = 1.0
_STATUSES = {0: "UNKNOWN", 1: "SERVING", 2: "NOT_SERVING", 3: "SERVICE_UNKNOWN"}


async def health_error(address: str, service: str, seconds: int) -> str:
    """Return why the service is not healthy, or an empty string. A failed connection is retried until the timeout."""
    name = service.encode()
    request = b"\x0a" + _varint(len(name)) + name if name else b""
    channel = Channel(address)
    try:
        response = await _check(channel, request, asyncio.get_running_loop().time() + seconds)
    except GrpcError as error:
        return _describe(error, address, format_seconds(seconds))
    finally:
        await channel.close()
    status = response[1] if len(response) > 1 and response[0] == 0x08 else 0  # HealthCheckResponse.status
    return "" if status == 1 else f'service unhealthy (responded with "{_STATUSES.get(status, status)}")'


async def _check(channel: Channel, request: bytes, deadline: float) -> bytes:
    clock = asyncio.get_running_loop().time
    while True:
        try:
            return await channel.unary("/grpc.health.v1.Health/Check", request, deadline - clock())
        except GrpcError as error:
            if error.processed or deadline - clock() <= RECONNECT_SECONDS:
                raise
        await asyncio.sleep(RECONNECT_SECONDS)


def _describe(error: GrpcError, address: str, timeout: str) -> str:
    if not error.processed:
        return f'timeout: failed to connect service "{address}" within {timeout}: context deadline exceeded'
    if error.code == "UNIMPLEMENTED":
        protocol = "the grpc health protocol (grpc.health.v1.Health)"
        return f"error: this server does not implement {protocol}: {error.details}"
    if error.code == "DEADLINE_EXCEEDED":
        return f"timeout: health rpc did not complete within {timeout}"
    return f"error: health rpc probe failed: {rpc_error(error.code, error.details)}"


def _varint(number: int) -> bytes:
    encoded = bytearray()
    while number > 0x7F:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes([*encoded, number])
