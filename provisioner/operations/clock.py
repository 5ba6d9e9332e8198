"""Compare a host's clock with this machine's, which dates certificates, revocation lists and snapshots."""

from cluster.clock import unix_time
from cluster.pki.validity import BACKDATE
from provisioner.errors import HostUnfitError
from provisioner.transports.base import Transport

CHECK_ID = "clock.skew"
"""The preflight check whose `--skip-check` also applies here."""
MAX_SKEW = BACKDATE.total_seconds()
"""A host that is further behind rejects a new certificate. Preflight has a stricter limit for installing a host."""


async def read_clock_skew(transport: Transport) -> float:
    """Return the seconds that the host's clock is ahead. Latency never counts as skew. Raises HostUnfitError."""
    before = unix_time()
    result = await transport.run(["date", "+%s"])
    after = unix_time()
    if result.exit_code or not result.stdout.strip().isdecimal():
        raise HostUnfitError(
            "cannot read the host's clock",
            why=result.stderr.strip()[-300:] or f"`date +%s` printed {result.stdout[:50]!r}",
            next_step="Correct the error on the host, then run again.",
            host=transport.host,
        )
    now = int(result.stdout)
    return min(0.0, now + 1 - before) + max(0.0, now - after)


def is_skewed(seconds: float) -> bool:
    return abs(seconds) > MAX_SKEW


def describe_skew(seconds: float) -> str:
    amount, unit = next(
        (abs(seconds) / length, unit)
        for length, unit in ((86400, "days"), (3600, "hours"), (60, "minutes"), (1, "seconds"))
        if abs(seconds) >= 2 * length or length == 1
    )
    return f"its clock is {amount:.0f} {unit} {'ahead of' if seconds > 0 else 'behind'} this machine's"


def skew_error(host: str, seconds: float) -> HostUnfitError:
    return HostUnfitError(
        "the clocks do not match",
        why=describe_skew(seconds),
        next_step="Compare `date -u` here and on the host, correct the clock that is wrong, then run again.",
        host=host,
    )
