"""Split preflight results into errors, which stop a run, and warnings. Pure."""

from collections.abc import Iterable

from provisioner.errors import HostUnfitError, ProvisionError
from provisioner.preflight.model import Result, Severity


def errors_of(results: Iterable[Result]) -> list[ProvisionError]:
    """Return one error for each host that failed a check, and one for the checks that compare hosts."""
    by_host: dict[str, list[Result]] = {}
    for result in results:
        if result.severity is Severity.ERROR:
            by_host.setdefault(result.host, []).append(result)
    return [
        HostUnfitError(
            "the host failed preflight checks" if host else "the hosts failed preflight checks",
            why="; ".join(failure.why for failure in host_results),
            next_step=" ".join(dict.fromkeys(failure.fix for failure in host_results)),
            host=host,
        )
        for host, host_results in by_host.items()
    ]


def warnings_of(results: Iterable[Result]) -> list[Result]:
    return [result for result in results if result.severity is Severity.WARNING]
