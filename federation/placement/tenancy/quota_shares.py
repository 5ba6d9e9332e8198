"""
Divides one ResourceQuota among the members by demand, so that it limits their total. Pure.

Members enforce their shares. The shares never add up to more than the quota: an amount moves to a member only after
the member that had it reports its lower limit. Counts of objects that are templates, such as ConfigMaps, are not
divided, because the federation's API server enforces them.
"""

import itertools
import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from cluster.api import quota
from cluster.machinery.objects import Object
from cluster.machinery.quantity import Quantity, QuantityError

SCOPE = "federation.hanse.io/quota-scope"
"""ResourceQuota annotation: Federation or Cluster. Quotas from releases without it apply to each cluster."""
FEDERATION, CLUSTER = "Federation", "Cluster"
SHARES = "federation.hanse.io/quota-shares"
"""ResourceQuota annotation that the controller manager writes: each member's share as JSON."""
_MADE_IN_MEMBERS = frozenset({"pods", "persistentvolumeclaims", "resourceclaims.resource.k8s.io"})

Amounts = dict[str, int]
"""Thousandths by resource name."""


@dataclass(frozen=True, slots=True)
class MemberQuota:
    """The state of the quota in one member."""

    share: Amounts
    """The limits that the federation has assigned."""
    enforced: Amounts
    """The limits that the member last reported."""
    used: Amounts
    waiting: Sequence[Amounts] = ()
    """The usage of each Pod or claim that the member should have and does not."""
    expected: Sequence[Amounts] = ()
    """The usage of each Pod that the member may need later, such as for the next run of a CronJob."""

    @property
    def is_confirmed(self) -> bool:
        return all(self.enforced.get(name) == amount and name in self.used for name, amount in self.share.items())


def is_federation_wide(template: Object) -> bool:
    return bool(_annotations(template).get(SCOPE) == FEDERATION)


def is_shared(resource: str) -> bool:
    """Return whether a resource is consumed in the members, as opposed to being a count of templates."""
    if resource.startswith("count/"):
        return resource.removeprefix("count/") in _MADE_IN_MEMBERS
    if resource in quota.BARE_COUNTS:
        return resource in _MADE_IN_MEMBERS
    return not resource.startswith("services.")


def amounts_of(quantities: Mapping[str, object] | None) -> Amounts:
    """Parse the shared resources. Invalid quantities, which only a faulty member reports, are omitted."""
    amounts = {}
    for name, text in (quantities or {}).items():
        try:
            if is_shared(name):
                amounts[name] = Quantity.parse(str(text)).milli
        except QuantityError:
            continue
    return amounts


def shares_of(template: Object) -> dict[str, Amounts]:
    """Return the recorded shares. An unreadable annotation counts as absent, and is then rewritten."""
    try:
        return {
            name: amounts_of(share) for name, share in json.loads(_annotations(template).get(SHARES) or "{}").items()
        }
    except (ValueError, AttributeError, RecursionError):
        return {}


def shares_text(shares: Mapping[str, Amounts]) -> str:
    texts = {cluster: {name: _text(amount) for name, amount in share.items()} for cluster, share in shares.items()}
    return json.dumps(texts, separators=(",", ":"), sort_keys=True)


def member_limits(template: Object, clusters: Iterable[str]) -> dict[str, dict[str, str]]:
    """Return `spec.hard` for each member. A member without a recorded share gets none of the shared resources."""
    hard, shares = _hard(template), shares_of(template)
    return {
        cluster: {
            name: _text(shares.get(cluster, {}).get(name, 0)) if is_shared(name) else str(amount)
            for name, amount in hard.items()
        }
        for cluster in clusters
    }


def federation_status(template: Object, statuses: Iterable[Object]) -> Object | None:
    """Return the quota's status as one cluster would report it, or None if the quota is not divided by demand."""
    if not is_federation_wide(template) or SHARES not in _annotations(template):
        return None
    hard = _hard(template)
    used = dict.fromkeys(hard, quota.ZERO)
    for status in statuses:
        for name in hard.keys() & (status.get("used") or {}).keys():
            try:
                amount = Quantity.parse(status["used"][name])
            except QuantityError:
                continue  # an invalid quantity from a member; the Placement still has it
            used[name] = used[name] + amount if is_shared(name) else max(used[name], amount)
    return {"hard": dict(hard), "used": {name: str(amount) for name, amount in sorted(used.items())}}


def next_shares(total: Amounts, members: Mapping[str, MemberQuota]) -> dict[str, Amounts]:
    """
    Return the next safe step toward the best division. Each `share` must have all resources of `total`.

    A share changes only after its member has confirmed the previous one, so that no stale report is mistaken for a
    confirmation.
    """
    needed = _needed(total, members)
    shares = {cluster: dict(member.share) for cluster, member in members.items()}
    confirmed = sorted(cluster for cluster, member in members.items() if member.is_confirmed)
    for name, limit in total.items():
        target = _target(name, limit, needed, members)
        held = {
            cluster: max(member.share[name], member.enforced.get(name, 0), member.used.get(name, 0))
            for cluster, member in members.items()
        }
        free = max(0, limit - sum(held.values()))
        # A member that has not reported may already use any amount.
        known = all(name in member.used for member in members.values())
        for cluster in sorted(confirmed, key=lambda candidate: not members[candidate].waiting):
            more = min(free, max(0, target[cluster] - held[cluster])) if known else 0
            shares[cluster][name] = min(target[cluster], held[cluster]) + more
            free -= more
    return shares


def _needed(total: Amounts, members: Mapping[str, MemberQuota]) -> dict[str, Amounts]:
    """Return each member's usage plus whole Pods, which are dealt to the members in turn while they fit."""
    needed = {cluster: {name: member.used.get(name, 0) for name in total} for cluster, member in members.items()}
    free = {name: limit - sum(amounts[name] for amounts in needed.values()) for name, limit in total.items()}
    clusters = sorted(members)
    for queues in (
        [members[candidate].waiting for candidate in clusters],
        [members[candidate].expected for candidate in clusters],
    ):
        for turn in itertools.zip_longest(*queues):
            for cluster, usage in zip(clusters, turn, strict=True):
                wanted = {name: amount for name, amount in (usage or {}).items() if name in total and amount}
                if all(amount <= free[name] for name, amount in wanted.items()):
                    for name, amount in wanted.items():
                        needed[cluster][name] += amount
                        free[name] -= amount
    return needed


def _target(name: str, limit: int, needed: Mapping[str, Amounts], members: Mapping[str, MemberQuota]) -> dict[str, int]:
    """Return the best division of one resource: what each member needs, and an equal part of the rest."""
    target = {cluster: amounts[name] for cluster, amounts in needed.items()}
    rest = limit - sum(target.values())
    if rest < 0:
        # Usage exceeds the quota. Shrink the shares so that members do not replace all Pods that end.
        total = sum(target.values())
        return {cluster: _round_down(name, amount * limit // total) for cluster, amount in target.items()}
    # A Pod can need more than its template says, for example by the defaults of a LimitRange.
    unknown = [cluster for cluster, member in members.items() if any(name not in usage for usage in member.waiting)]
    takers = sorted(unknown or members)
    current = {cluster: member.share[name] for cluster, member in members.items()}
    fair = _round_down(name, rest // len(takers)) if takers else 0
    enough = all(
        current[cluster] >= amount + (_round_down(name, fair // 2) if cluster in takers else 0)
        for cluster, amount in target.items()
    )
    if enough and not unknown and sum(current.values()) == limit:
        return current  # avoid rewriting every share for each Pod
    step = _step(name)
    left = rest - fair * len(takers)
    for cluster in takers:
        target[cluster] += fair + min(step, left)
        left -= min(step, left)
    return target


def _step(name: str) -> int:
    return 1 if name.rpartition(".")[2] == "cpu" else 1000


def _round_down(name: str, amount: int) -> int:
    return amount - amount % _step(name)


def _text(amount: int) -> str:
    return f"{amount}m" if amount % 1000 else str(amount // 1000)


def _hard(template: Object) -> Object:
    return (template.get("spec") or {}).get("hard") or {}


def _annotations(template: Object) -> Object:
    return (template.get("metadata") or {}).get("annotations") or {}
