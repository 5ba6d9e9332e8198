"""
Divides replicas among clusters, using integer arithmetic only. Pure.

Minimums are satisfied first, then running replicas are kept (unless they may move), and the rest is divided by weight.
Every cluster is raised to the same level of replicas per weight, up to its maximum and its capacity.

When A already has 20 of 50 and C can run 6, the Federation v1 planner gives 21/23/6 and its design document 22/22/6.
This follows the document: no cluster gets less than an equal one that had no more.
"""

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class Share:
    """One cluster's inputs to a division."""

    cluster: str
    weight: int = 1
    minimum: int = 0
    maximum: int | None = None
    limit: int | None = None
    """The total that it can run, including its current replicas. None if unknown."""
    held: int = 0

    def most(self, total: int) -> int:
        """Return the highest count that it is allowed and able to run."""
        most = total if self.maximum is None or self.maximum > total else self.maximum
        return most if self.limit is None or self.limit > most else self.limit


@dataclass(frozen=True, slots=True)
class Split:
    """The result of a division. `replicas`, `overflow` and `unplaced` add up to the total."""

    replicas: Mapping[str, int]
    overflow: Mapping[str, int] = field(default_factory=dict)
    """Replicas assigned beyond a cluster's capacity because no other has any either. These Pods stay pending."""
    unplaced: int = 0


def divide_by_weight(total: int, shares: Iterable[Share], *, key: str, rebalance: bool = False) -> Split:
    """
    Divide by weight. Replicas that no cluster can run overflow to eligible clusters, also by weight.

    Running replicas move only for `rebalance`, another cluster's minimum, a maximum or a limit. On a scale-down, no
    cluster gains. `key` identifies the object and breaks ties for odd replicas.
    """
    parties = _sort_shares(shares, key)
    allotted = _divide_among_parties(total, parties, rebalance=rebalance)
    left = total - sum(allotted.values())
    if not left:
        return Split(allotted)
    bounds = [(total if party.maximum is None else party.maximum) - allotted[party.cluster] for party in parties]
    ceilings = [bound if party.limit is not None else 0 for party, bound in zip(parties, bounds, strict=True)]
    waiting = _level(left, parties, [0] * len(parties), ceilings)
    overflow = {party.cluster: more for party, more in zip(parties, waiting, strict=True) if more}
    return Split(allotted, overflow, left - sum(overflow.values()))


def divide_by_capacity(total: int, shares: Iterable[Share], *, key: str, rebalance: bool = False) -> Split:
    """Divide in proportion to capacity and never beyond it. Replicas that do not fit are unplaced."""
    claims = list(shares)
    known = max((claim.limit for claim in claims if claim.limit is not None), default=1)
    weighed = [
        _with_weight(claim, known if claim.limit is None else claim.limit) if claim.weight else claim
        for claim in claims
    ]
    allotted = _divide_among_parties(total, _sort_shares(weighed, key), rebalance=rebalance)
    return Split(allotted, unplaced=total - sum(allotted.values()))


def aggregate_in_few(total: int, shares: Iterable[Share], *, key: str, rebalance: bool = False) -> Split:
    """Use as few clusters as possible: current holders first (unless `rebalance`), then those with most capacity."""
    parties = _sort_shares(shares, key)
    parties.sort(key=lambda party: (not party.held or rebalance, -party.most(total), -party.held))
    allotted = _minimums(total, parties, rebalance=rebalance)
    left = total - sum(allotted.values())
    for bound in ([] if rebalance else [True]) + [False]:
        for recipient in parties:
            most = (
                min(recipient.held, recipient.most(total))
                if bound
                else recipient.most(total)
                if recipient.weight
                else 0
            )
            more = max(0, min(left, most - allotted[recipient.cluster]))
            allotted[recipient.cluster] += more
            left -= more
    return Split(allotted, unplaced=left)


def divide_proportionally(total: int, parts: Mapping[str, int], *, key: str) -> dict[str, int]:
    """Divide `total` in proportion to `parts`, with no limits or current state, as for a Job's completions."""
    parties = _sort_shares((Share(cluster, weight) for cluster, weight in parts.items()), key)
    return _divide_among_parties(total, parties, rebalance=True)


def tie_breaker(cluster: str, key: str) -> bytes:
    """Return a tie-breaking hash that is stable for one object and uniform across many."""
    return hashlib.blake2b(f"{cluster}\0{key}".encode(), digest_size=8).digest()


def _with_weight(share: Share, weight: int) -> Share:
    return Share(share.cluster, weight, share.minimum, share.maximum, share.limit, share.held)


def _sort_shares(shares: Iterable[Share], key: str) -> list[Share]:
    return sorted(shares, key=lambda share: (-share.weight, tie_breaker(share.cluster, key)))


def _divide_among_parties(total: int, parties: Sequence[Share], *, rebalance: bool) -> dict[str, int]:
    allotted = _minimums(total, parties, rebalance=rebalance)
    left = total - sum(allotted.values())
    ceilings = [party.most(total) - allotted[party.cluster] for party in parties]
    running = [
        0 if rebalance else max(0, min(party.held - allotted[party.cluster], free_replicas))
        for party, free_replicas in zip(parties, ceilings, strict=True)
    ]
    if sum(running) > left:
        # Scale-down: every cluster shrinks towards the common level, and none gains.
        more = _level(left, parties, [0] * len(parties), running)
        left -= sum(more)
        for index, recipient in enumerate(parties):
            if not recipient.weight:
                more[index] = min(left, running[index])
                left -= more[index]
    else:
        resting = sum(kept for party, kept in zip(parties, running, strict=True) if not party.weight)
        more = _level(left - resting, parties, running, ceilings)
        more = [kept if not party.weight else extra for party, kept, extra in zip(parties, running, more, strict=True)]
    for recipient, extra in zip(parties, more, strict=True):
        allotted[recipient.cluster] += extra
    return allotted


def _minimums(total: int, parties: Sequence[Share], *, rebalance: bool) -> dict[str, int]:
    """Allocate the minimums. If they exceed the total, clusters that already have replicas come first."""
    allotted = dict.fromkeys((party.cluster for party in parties), 0)
    if not any(party.minimum for party in parties):
        return allotted
    left = total
    for bound in ([] if rebalance else [True]) + [False]:
        for recipient in parties:
            least = min(recipient.minimum, recipient.most(total))
            wanted = min(recipient.held, least) if bound else least
            more = max(0, min(left, wanted - allotted[recipient.cluster]))
            allotted[recipient.cluster] += more
            left -= more
    return allotted


def _level(total: int, parties: Sequence[Share], floors: Sequence[int], ceilings: Sequence[int]) -> list[int]:
    """
    Raise all weighted clusters to one level of replicas per weight, within each one's floor and ceiling.

    The sum is `total` if the bounds allow, and never more. As in CSS flexbox layout, each round fixes the clusters that
    violate their floor or their ceiling, whichever violation is larger.
    """
    allotted = [0] * len(parties)
    free = [index for index, party in enumerate(parties) if party.weight > 0]
    left = total
    while free and left > 0:
        weights = sum(parties[index].weight for index in free)
        low = [index for index in free if left * parties[index].weight < floors[index] * weights]
        high = [index for index in free if left * parties[index].weight > ceilings[index] * weights]
        if not low and not high:
            _portion(left, weights, parties, free, allotted)
            return allotted
        lacking = sum(floors[index] * weights - left * parties[index].weight for index in low)
        spare = sum(left * parties[index].weight - ceilings[index] * weights for index in high)
        settled = low if lacking >= spare and low else high
        bounds = floors if settled is low else ceilings
        for index in settled:
            allotted[index] = bounds[index]
        left -= sum(bounds[index] for index in settled)
        gone = set(settled)
        free = [index for index in free if index not in gone]
    return allotted


def _portion(total: int, weights: int, parties: Sequence[Share], free: Sequence[int], allotted: list[int]) -> None:
    """Apportion by largest remainder. The order of the parties breaks ties."""
    for index in free:
        allotted[index] = total * parties[index].weight // weights
    odd = total - sum(allotted[index] for index in free)
    for index in sorted(free, key=lambda index: -(total * parties[index].weight % weights))[:odd]:
        allotted[index] += 1
