"""`provision status --all`: what needs attention in each cluster and federation, with its command. Pure."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum

from provisioner.actions.status.advice import Advice, advise, take_over, unacknowledged
from provisioner.actions.status.model import ClusterStatus, Remedy
from provisioner.actions.status.text import advice_lines, describe_unsupported, describe_version, left_behind
from provisioner.state import FEDERATION

ATTENTION_EXIT_CODE = 5
"""Everything is healthy, but something needs attention. `certs status` uses the same code."""


class Health(StrEnum):
    HEALTHY = "healthy"
    UNHEALTHY = "unhealthy"
    UNREACHABLE = "unreachable"
    UNKNOWN = "unknown"
    """Its state, its provider or its list of problems cannot be read."""


@dataclass(frozen=True, slots=True)
class Summary:
    """The field names are the keys of the JSON output."""

    kind: str
    name: str
    health: Health
    advice: tuple[Advice, ...]


def summarize(status: ClusterStatus, installed_release: str) -> Summary:
    is_silent = all(host.reachable and host.apiserver != "ready" for host in status.hosts)
    health = Health.HEALTHY if status.healthy else Health.UNREACHABLE if is_silent else Health.UNHEALTHY
    health = Health.UNKNOWN if status.is_unknown else health
    reminders = unacknowledged(status, _reminders(status, installed_release))
    return Summary(status.kind, status.name, health, (*advise(status), *reminders))


def _reminders(status: ClusterStatus, installed_release: str) -> Iterator[Advice]:
    """Yield what `provision status NAME` does not advise, because the operator decides whether and when to do it."""
    yield from filter(None, [take_over(status)])
    for warning in status.snapshots.warnings if status.snapshots else ():
        yield Advice(status.command("etcd snapshot"), f"Snapshots are missing: {warning}.")
    if status.lacks_backup:
        backup = f"federate backup {status.name}" if status.kind == FEDERATION else status.command("etcd snapshot")
        yield Advice(
            backup,
            "The hosts take no snapshots, and this machine has none from the last 24 hours.",
            finding="snapshots",
        )
    if status.version_without_problems and not status.upgrade:
        yield Advice(status.command("upgrade"), describe_version(status), finding="release")
    elif not status.upgrade and (running := {host.release for host in status.hosts} - {"", installed_release}):
        reason = f"The hosts run release {', '.join(sorted(running))}, and the installed Hanse has another one."
        yield Advice(status.command("upgrade"), reason, finding="release")
    for component in (each for each in status.unsupported_components if each.remedy is not Remedy.NOT_NEEDED):
        reason, manual_step = describe_unsupported(component)
        yield Advice(status.command("upgrade"), reason, manual_step, finding=f"end-of-life.{component.name}")
    if status.lacks_renewal_timer:
        reason = "Some certificates expire unless a command renews them, and this machine has no timer for that."
        yield Advice(f"{status.command('certs rotate')} --timer install", reason, finding="renewal-timer")
    if status.not_checked:
        yield Advice(status.command("status"), " ".join(status.not_checked))
    yield from left_behind(status)


def overview_lines(summaries: Sequence[Summary]) -> Iterator[str]:
    for summary in summaries:
        state = "cannot be checked" if summary.health is Health.UNKNOWN else f"is {summary.health}"
        yield f"{summary.kind.capitalize()} {summary.name} {state}."
        yield from (f"  {line}" for line in advice_lines(summary.advice))
    if not summaries:
        yield "There are no clusters or federations."
    elif not exit_code(summaries):
        yield "Nothing needs attention."


def exit_code(summaries: Sequence[Summary]) -> int:
    if any(summary.health is not Health.HEALTHY for summary in summaries):
        return 1
    return ATTENTION_EXIT_CODE if any(summary.advice for summary in summaries) else 0
