"""The interface of log outputs, and their retryable and permanent errors."""

from collections.abc import Sequence
from typing import Protocol

from cluster.log_shipper.record import Record


class RetryableError(Exception):
    """The receiver cannot accept the records now. Send them again later."""

    def __init__(self, why: str, left: Sequence[Record] | None = None) -> None:
        super().__init__(why)
        self.left = left
        """The records that were not accepted, in order; None means all."""


class RefusedError(Exception):
    """The receiver permanently rejects at least one record. Send the others without it."""


class Output(Protocol):
    """A blocking client for one log receiver."""

    def send(self, records: Sequence[Record]) -> None:
        """Send records and wait until the receiver has them. Raises RetryableError or RefusedError."""

    def close(self) -> None: ...
