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
    limited = {one.cluster: percents[one.cluster] for one in targets if percents.get(one.cluster)}
    others = sum(one.weight or 1 for one in targets if one.cluster not in limited)
    if not limited or not others or any(one.networks or one.places for one in targets):
        return record
    given = min(MAX_LIMITED, sum(limited.values()))
    clusters = [one.cluster for one in targets]
    shares = [
        given * limited[one.cluster] / sum(limited.values()) / clusters.count(one.cluster)
        if one.cluster in limited
        else (100 - given) * (one.weight or 1) / others
        for one in targets
    ]
    weights = [max(1, round(MAX_WEIGHT * share / max(shares))) for share in shares]
    return record._replace(targets=tuple(one._replace(weight=w) for one, w in zip(targets, weights, strict=True)))
