"""
The table of the fields of a policy and a schedule that follow from the spec of a ProtectedApplication. Pure.

The controller writes them, and admission warns of their edits. All other fields are the user's.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple

from cluster.data.copies.passes import longest_interval
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Object, copy_object
from federation.applications.description.spec import WEEKLY, Protection, secret_name
from federation.placement.waits import FROM_OBJECTIVE, SHORTEST_RECOVERY

COPY_SECONDS = 5
WARM_MINIMUM_LOSS, COLD_MINIMUM_LOSS = 15, 60
"""The lowest limits in seconds. The loss counts until the federation notices that a site is silent."""
_WARM_LOSS_SECONDS, _COLD_LOSS_SECONDS = 60, 900
_WARM_BACKUP_SECONDS = 900
_DEFAULT_TOLERATION = 30


class Derived(NamedTuple):
    path: str
    """The field, below the object's `spec`."""
    value: object
    """None if the field is not set."""
    source: str
    """The field of the ProtectedApplication's spec that decides it. Empty if only the end of the protection does."""


def loss_objective(wanted: Protection) -> int:
    default = _WARM_LOSS_SECONDS if wanted.warm_standby else _COLD_LOSS_SECONDS
    return wanted.loss_objective_seconds or wanted.max_loss_seconds or default


def recovery_objective(wanted: Protection) -> int | None:
    return wanted.max_downtime_seconds or (SHORTEST_RECOVERY if wanted.warm_standby and wanted.fencing else None)


def backup_schedule(wanted: Protection) -> str:
    """Return when backups run. Without a warm standby, three fit into the objective, because one may fail."""
    loss = min(loss_objective(wanted), wanted.max_loss_seconds or loss_objective(wanted))
    seconds = _WARM_BACKUP_SECONDS if wanted.warm_standby else max(loss, COLD_MINIMUM_LOSS) // 3
    return wanted.schedule or (f"@every {seconds}s" if seconds % 60 else f"@every {seconds // 60}m")


def minimum_loss(wanted: Protection) -> int:
    return WARM_MINIMUM_LOSS if wanted.warm_standby else COLD_MINIMUM_LOSS


def why_limit_is_unattainable(wanted: Protection) -> str:
    """Name a limit that the data would always exceed, because then no failover would start by itself."""
    what, limit = "a warm standby's copies", wanted.max_loss_seconds
    what = what if wanted.warm_standby else "backups without a warm standby"
    return f"{what} cannot keep the loss within {limit} s" if 0 < limit < minimum_loss(wanted) else ""


def affinities_for(clusters: Sequence[str]) -> list[Object]:
    names = ["primary", "standby", *(f"standby-{number}" for number in range(2, len(clusters)))]
    return [{"affinityName": name, "clusterNames": [each]} for name, each in zip(names, clusters, strict=True)]


def policy_fields(wanted: Protection, namespace: str, group: Sequence[str], stored: Object) -> Iterator[Derived]:
    """Yield the derived fields of a policy whose spec is `stored`."""
    data, limit = value_at(stored, "failover.data") or {}, wanted.max_loss_seconds
    yield Derived("failover.data.backupSchedule", namespace, "")
    if wanted.cluster:
        yield Derived("placement.clusterAffinities", affinities_for([wanted.cluster, *wanted.standbys]), "standbys")
        yield Derived("placement.clusterAffinity", None, "standbys")
    if wanted.priority > stored.get("priority", 0):
        yield Derived("priority", wanted.priority, "priority")
    yield Derived("failover.data.group", list(group) if group[1:] else None, "namespaces")
    if bool(data.get("fencing")) != bool(wanted.fencing):
        yield Derived("failover.data.fencing", wanted.fencing or None, "fencing")
    yield Derived(
        "failover.data.warmStandby", data.get("warmStandby", {}) if wanted.warm_standby else None, "warmStandby"
    )
    yield Derived("failover.data.maxAgeSeconds", limit or None, "maxLossSeconds")
    interval, longest = (
        data.get("warmStandby", {}).get("intervalSeconds", COPY_SECONDS),
        max(1, longest_interval(limit)),
    )
    if wanted.warm_standby and limit and interval > longest:
        yield Derived("failover.data.warmStandby.intervalSeconds", longest, "maxLossSeconds")
    yield Derived("failover.data.objectives.lossSeconds", loss_objective(wanted), "lossObjectiveSeconds")
    recovery = recovery_objective(wanted)
    yield Derived("failover.data.objectives.recoverySeconds", recovery, "maxDowntimeSeconds")
    yield Derived("failover.data.timers", FROM_OBJECTIVE if recovery else None, "maxDowntimeSeconds")
    if recovery and value_at(stored, "failover.tolerationSeconds") not in (None, _DEFAULT_TOLERATION):
        yield Derived("failover.tolerationSeconds", None, "maxDowntimeSeconds")


def schedule_fields(wanted: Protection, namespace: str, stored: Object) -> Iterator[Derived]:
    """Yield the derived fields of a schedule whose spec is `stored`. Its lists may have more than the spec names."""
    yield Derived("schedule", backup_schedule(wanted), "schedule")
    yield Derived("repository.url", wanted.bucket.url, "bucket.url")
    yield Derived("repository.secretName", wanted.bucket.secret_name or secret_name(namespace), "bucket.secretName")
    yield Derived("consistency", wanted.consistency or None, "consistency")
    yield Derived("drill", stored.get("drill", {}) if wanted.drill.enabled else None, "drill.enabled")
    if wanted.drill.enabled:
        yield Derived("drill.schedule", wanted.drill.schedule or WEEKLY, "drill.schedule")
        yield Derived("drill.check", wanted.drill.check, "drill.check")
    for name, entries in (
        ("claims", wanted.claims),
        ("secrets", wanted.secrets),
        ("savedObjects", wanted.saved_objects),
    ):
        if not set(entries) <= (present := set(stored.get(name) or ())):
            yield Derived(name, sorted({*entries, *present}), name)


def value_at(spec: Object, path: str) -> Any:
    value: Any = spec
    for name in path.split("."):
        value = value.get(name) if isinstance(value, dict) else None
    return value


def _differing(spec: Object, fields: Iterable[Derived]) -> list[Derived]:
    """Return the fields that have another value in the spec."""
    return [field for field in fields if not json_equal(value_at(spec, field.path), field.value)]


def changes(
    wanted: Protection, namespace: str, group: Sequence[str], policy: Object | None, schedule: Object | None
) -> tuple[list[Derived], list[Derived]]:
    """Return the derived fields in which the policy and the schedule differ from the spec."""
    of_policy, of_schedule = policy["spec"] if policy else {}, schedule["spec"] if schedule else {}
    return (
        _differing(of_policy, policy_fields(wanted, namespace, group, of_policy)),
        _differing(of_schedule, schedule_fields(wanted, namespace, of_schedule)),
    )


def with_fields(spec: Object, fields: Iterable[Derived]) -> Object:
    """Return a copy of the spec that has these values."""
    result = copy_object(spec)
    for field in _differing(spec, fields):
        *parents, name = field.path.split(".")
        holder = result
        for parent in parents:
            holder = holder.setdefault(parent, {})
        if field.value is None:
            del holder[name]
        else:
            holder[name] = field.value
    return result
