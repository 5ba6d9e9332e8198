"""Says which repositories a key reaches: for a plan, for `federate bucket-keys`, and for a stolen member."""

import asyncio
import contextlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from cluster.data.buckets import trials as bucket_trials
from cluster.data.repositories.bucket import BucketError
from cluster.data.repositories.repository import Bucket
from cluster.data.waiting import for_each
from cluster.machinery.objects import Key, Object
from cluster.net.buckets import provider_of
from federation.applications.command.keys.holders import Holder, is_federations, is_same_key, namespaces_with
from federation.applications.command.keys.servers import identify
from federation.migration.exposure import Exposed

_SECONDS = 10
"""How long the requests to buckets may delay the removal of a stolen member."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Reach:
    """What a namespace's key can read of the repositories of the other namespaces."""

    is_limited_to_prefix: bool = False
    """Whether it is denied the prefixes next to its own, so that no other namespace can use it with the same URL."""
    has_others: bool = False
    reached: Sequence[str] = ()
    doubts: Mapping[str, str] = field(default_factory=dict)
    """For each namespace whose repository could not be tried, the reason."""

    @property
    def verdict(self) -> str:
        if self.reached:
            return "Wide"
        return "Limited" if not self.doubts and (self.has_others or self.is_limited_to_prefix) else "NotChecked"

    @property
    def doubt(self) -> str:
        if not self.doubts:
            return ""
        names = sorted(self.doubts)
        return f"Whether the key reaches the backups of {', '.join(names)} was not checked: {self.doubts[names[0]]}."


async def reach_of(bucket: Bucket, namespace: str, holders: Iterable[Holder]) -> Reach:
    """Try the key on each repository of another namespace. Only reads. Raises BucketError for its own."""
    is_limited_to_prefix = await bucket_trials.is_limited_to_prefix(bucket, namespace)
    others = [each for each in holders if each.has_repository and each.secret.namespace != namespace]
    reached, doubts = set(), {}

    async def attempt(holder: Holder) -> None:
        try:
            if is_same_key(holder.values, bucket.variables) or await _reaches_any(bucket, holder):
                reached.add(holder.secret.namespace)
        except BucketError as error:
            doubts[holder.secret.namespace] = str(error)

    await for_each(others, attempt)
    return Reach(
        is_limited_to_prefix=is_limited_to_prefix, has_others=bool(others), reached=sorted(reached), doubts=doubts
    )


async def _reaches_any(own: Bucket, holder: Holder) -> bool:
    for other in holder.buckets():
        if await bucket_trials.reaches_other(own, other, holder.secret.namespace):
            return True
    return False


async def describe_keys(holders: Sequence[Holder]) -> list[Object]:
    """Return an entry for each repository, with the remedy if its key is not its own."""

    async def describe(use: tuple[Holder, Bucket]) -> Object:
        holder, bucket = use
        namespace, reach, is_default = holder.secret.namespace, Reach(), is_federations(holder.values, holders)
        others = sorted(namespaces_with(holder.values, holders) - {namespace})
        try:
            reach = await reach_of(bucket, namespace, holders)
        except BucketError as error:
            verdict, lines = "Rejected" if error.status else "NotChecked", [f"{holder.secret}: {error}."]
        else:
            verdict, lines = reach.verdict, [f"{holder.secret}: {line}" for line in _findings(reach, is_default)]
        if is_default or others or reach.reached:
            server = await identify(bucket)
            if is_default and server.issues_keys:
                lines.append(
                    f"For a key that reaches only {namespace}, run `federate bucket-keys --issue {namespace}`."
                )
            elif others or reach.reached:
                lines.append(server.advice(namespace))
        return {
            "namespace": namespace,
            "secret": holder.secret.name,
            "repository": f"{bucket}/{namespace}",
            "key": holder.key_id,
            "sharedWith": others,
            "reach": verdict,
            "reaches": list(reach.reached),
            "message": " ".join(lines),
        }

    return await for_each(
        [(each, bucket) for each in holders if each.has_repository for bucket in each.buckets()], describe
    )


def _findings(reach: Reach, is_default: bool) -> list[str]:
    if reach.reached:
        return [f"The key also reaches the backups of {', '.join(reach.reached)}."]
    if reach.verdict == "NotChecked":
        return [reach.doubt or "No other namespace has a repository on which to try the key."]
    return ["A new namespace gets this key too, unless you give it another with --bucket."] * is_default


async def reached_by(exposed: Sequence[Exposed], holders: Sequence[Holder]) -> list[Exposed]:
    """
    Return the other Secrets that have an exposed key, and those whose repositories such a key reaches.

    A repository on the same server counts until the bucket has denied it to a key that still works. A key that was
    revoked already shows nothing about what it could do before.
    """
    known = {Key(each.namespace, each.name) for each in exposed}
    stolen, found, pairs = [holder for holder in holders if holder.secret in known], [], []
    for holder in (each for each in holders if each.secret not in known):
        if any(is_same_key(holder.values, each.values) or holder.key_id in each.replaced for each in stolen):
            found.append(Exposed(*holder.secret, "bucket-key", "same-key"))
        elif holder.has_repository:
            pairs += [(thief, holder) for thief in stolen if thief.has_repository]
    sources = ["not-checked" * _are_neighbors(*pair) for pair in pairs]

    async def check(index: int) -> None:
        thief, holder = pairs[index]
        with contextlib.suppress(BucketError):  # it stays "not-checked"
            for own in thief.buckets():
                await bucket_trials.has_repository(own, thief.secret.namespace)
                if await _reaches_any(own, holder):
                    sources[index] = "wide-key"
                    return
            if not thief.replaced:  # the federation cannot try the member's earlier key
                sources[index] = ""

    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(_SECONDS):
            await for_each(range(len(pairs)), check)
    worst = dict(sorted((holder.secret, source) for (_, holder), source in zip(pairs, sources, strict=True) if source))
    return sorted([*found, *(Exposed(*secret, "bucket-objects", source) for secret, source in worst.items())])


def _are_neighbors(thief: Holder, holder: Holder) -> bool:
    """Return whether they share an endpoint, a provider or a bucket's name. A server can have several endpoints."""

    def marks(each: Holder) -> set[str]:
        return {mark for bucket in each.buckets() for mark in (*bucket.parts[:2], provider_of(bucket.url)) if mark}

    return not marks(thief).isdisjoint(marks(holder))
