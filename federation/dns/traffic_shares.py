"""Gives a cluster a fixed share of the answers of each name while a rollout tries a revision there. Pure."""

from collections.abc import Iterable, Mapping

from federation.dns.recordsets import RecordSet

MAX_WEIGHT = 255
"""The highest weight that Route 53 accepts."""
MAX_LIMITED = 90
"""The percentage that all limited clusters get together at most."""


def with_shares(records: Iterable[RecordSet], percents: Mapping[str, int]) -> tuple[RecordSet, ...]:
    """Weight the targets so that each cluster in `percents` gets that share. The others keep their proportions."""
    return tuple(_weighted(record, percents) for record in records)


def _weighted(record: RecordSet, percents: Mapping[str, int]) -> RecordSet:
    targets = record.targets
    limited = {target.cluster: percents[target.cluster] for target in targets if percents.get(target.cluster)}
    others = {target.cluster: target.weight or 1 for target in targets if target.cluster not in limited}
    if not limited or not others or any(target.networks or target.places for target in targets):
        return record
    limited_total = min(MAX_LIMITED, sum(limited.values()))
    shares = [
        limited_total * limited[target.cluster] / sum(limited.values())
        if target.cluster in limited
        else (100 - limited_total) * others[target.cluster] / sum(others.values())
        for target in targets
    ]
    weights = [max(1, round(MAX_WEIGHT * share / max(shares))) for share in shares]
    return record._replace(targets=tuple(target._replace(weight=w) for target, w in zip(targets, weights, strict=True)))
