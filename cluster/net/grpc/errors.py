"""gRPC status codes and the errors of calls and connections."""

# Source: grpc, doc/statuscodes.md; the position is the number on the wire.
CODES = (
    "OK", "CANCELLED", "UNKNOWN", "INVALID_ARGUMENT", "DEADLINE_EXCEEDED", "NOT_FOUND", "ALREADY_EXISTS",
    "PERMISSION_DENIED", "RESOURCE_EXHAUSTED", "FAILED_PRECONDITION", "ABORTED", "OUT_OF_RANGE", "UNIMPLEMENTED",
    "INTERNAL", "UNAVAILABLE", "DATA_LOSS", "UNAUTHENTICATED",
)  # fmt: skip


def rpc_error(code: str, details: str) -> str:
    """Describe a failed call as Go's client does: `rpc error: code = NotFound desc = ...`."""
    name = "Canceled" if code == "CANCELLED" else code.title().replace("_", "")
    return f"rpc error: code = {name} desc = {details}"


class GrpcError(Exception):
    """A call failed. `code` is the gRPC status name, and `details` the server's or the client's message."""

    def __init__(self, code: str, details: str, *, processed: bool = True) -> None:
        super().__init__(f"{code}: {details}")
        self.code = code
        self.details = details
        self.processed = processed
        """False if the peer certainly did not process the call: it was not completely sent, or was refused."""


class ProtocolError(Exception):
    """The peer violated HTTP/2. The connection is closed with `error_code` (RFC 9113 section 7)."""

    def __init__(self, error_code: int, why: str) -> None:
        super().__init__(why)
        self.error_code = error_code
