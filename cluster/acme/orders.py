"""The stored progress of one certificate, and when to try again after a failure. Pure."""

from dataclasses import dataclass, field, replace

from cluster.waiting import backoff_delay

MAX_BACKOFF = 4 * 3600.0
FIRST_BACKOFF = 120.0
"""Seconds. Doubling it stays within the five failed validations per hour that Let's Encrypt allows."""
FIRST_RETRY, MAX_RETRY = 2.0, 600.0
"""Seconds after an error that leaves the order usable."""
MAX_ORDER_AGE = 2 * 86400.0
"""Seconds after which any error ends an order, in case the order itself is the cause."""
MAX_UNSCHEDULED, UNSCHEDULED_PERIOD = 5, 3600.0
"""How many certificates a Secret gets per period, apart from scheduled renewals."""
DUPLICATE_PERIOD = 7 * 86400.0
"""Seconds in which Let's Encrypt issues only five certificates for the same hosts."""


class AcmeError(Exception):
    """
    An attempt failed. The message is for the certificate's user.

    Args:
        final: Whether the order is unusable.
        retry_after: The least number of seconds to wait.
    """

    def __init__(self, message: str, *, final: bool = False, retry_after: float = 0.0) -> None:
        super().__init__(message)
        self.final, self.retry_after = final, retry_after


class UnknownAccount(AcmeError):
    """The server no longer has the account."""


@dataclass(frozen=True, slots=True)
class Challenge:
    host: str
    """For a wildcard, the name without `*.`."""
    value: str
    """The content of the TXT record or of the HTTP response."""


@dataclass(frozen=True, slots=True)
class Order:
    url: str
    key: str = field(repr=False)
    """The certificate's private key."""
    started: float
    challenges: tuple[Challenge, ...] = ()
    answered: float = 0.0
    """When the server was asked to validate the challenges."""


@dataclass(frozen=True, slots=True)
class Spare:
    """A copy of the last certificate."""

    chain: str
    key: str = field(repr=False)
    server: str


@dataclass(frozen=True, slots=True)
class Progress:
    """Times are Unix times."""

    purpose: str = ""
    """Identifies the hosts and the issuer's settings to which the order and the failures apply."""
    order: Order | None = None
    failures: int = 0
    """Consecutive orders that failed."""
    errors: int = 0
    """Other consecutive errors."""
    retry_at: float = 0.0
    message: str = ""
    scheduled: float = 0.0
    """The renewal time of the last certificate. Unlike the annotation, users cannot change it."""
    unscheduled: tuple[float, ...] = ()
    """When the latest certificates were issued ahead of that time."""
    spare: Spare | None = None

    def restarted(self, purpose: str = "") -> "Progress":
        return Progress(purpose, scheduled=self.scheduled, unscheduled=self.unscheduled, spare=self.spare)

    def failed(self, error: AcmeError, now: float) -> "Progress":
        if error.final or (self.order is not None and now - self.order.started > MAX_ORDER_AGE):
            delay = backoff_delay(self.failures + 1, FIRST_BACKOFF, MAX_BACKOFF)
            counted = replace(self, order=None, failures=self.failures + 1, errors=0)
        else:
            delay, counted = retry_delay(self.errors), replace(self, errors=self.errors + 1)
        return replace(counted, retry_at=now + max(delay, error.retry_after), message=str(error))

    def succeeded(self, renews: float, now: float, spare: Spare | None = None) -> "Progress":
        unscheduled = (*self.unscheduled, now) if now < self.scheduled else self.unscheduled
        return Progress(scheduled=renews, unscheduled=unscheduled[-MAX_UNSCHEDULED:], spare=spare)

    def certificate_to_reuse(self, now: float) -> Spare | None:
        """A deleted Secret gets one new certificate a week. More would use up what the server issues."""
        was_replaced = any(now - replaced < DUPLICATE_PERIOD for replaced in self.unscheduled)
        return self.spare if was_replaced and self.order is None else None

    @property
    def next_order_at(self) -> float:
        """Keeps a tool that changes the Secret or the hosts again and again from ordering without a pause."""
        if len(self.unscheduled) < MAX_UNSCHEDULED:
            return 0.0
        return min(self.unscheduled[0] + UNSCHEDULED_PERIOD, self.scheduled)


def retry_delay(errors: int) -> float:
    return backoff_delay(errors + 1, FIRST_RETRY, MAX_RETRY)
