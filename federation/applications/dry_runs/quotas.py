"""Adds up what all objects need of a namespace's quotas, because a dry run is charged for only one. Pure."""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from cluster.api.quota import ZERO, Usage, constrained, usage_of
from cluster.api.quota_scopes import scopes_match
from cluster.data.kinds import CLAIMS
from cluster.machinery.objects import Object, name_of
from cluster.machinery.quantity import Quantity
from federation.applications.dry_runs.refusals import Refusal


class Charge(NamedTuple):
    resource: str
    obj: Object
    """As the cluster would store it, with the defaults of its LimitRanges."""
    times: int = 1
    """Negative for an object that will be gone."""


def exceeded_quotas(quotas: Iterable[Object], charges: Sequence[Charge]) -> Iterator[Refusal]:
    for quota in quotas:
        status = quota.get("status") or {}
        hard, used = status.get("hard") or quota["spec"].get("hard") or {}, status.get("used") or {}
        needed = _total(quota, hard, charges)
        exceeded = [
            name
            for name, amount in sorted(needed.items())
            if amount > ZERO and Quantity.parse(hard[name]) < Quantity.parse(used.get(name, "0")) + amount
        ]
        if exceeded:
            amounts = (
                f"{needed[name]} more {name}, and {used.get(name, 0)} of {hard[name]} are used" for name in exceeded
            )
            why = f"has no room in ResourceQuota {name_of(quota)}: the application needs {'; '.join(amounts)}"
            is_of_claims = any(name.endswith((CLAIMS.plural, "requests.storage")) for name in exceeded)
            note = " (standby and retained claims count, because a new claim is created before an old one is deleted)"
            yield Refusal(why + note * is_of_claims)


def _total(quota: Object, hard: Object, charges: Sequence[Charge]) -> Usage:
    total: Usage = {}
    for resource, obj, count in charges:
        if scopes_match(quota, resource, obj):
            for name, amount in constrained(hard, usage_of(resource, obj)).items():
                total[name] = sum([amount if count > 0 else -amount] * abs(count), total.get(name, ZERO))
    return total
