"""Plans which Secrets get which key. Changes nothing. Each function raises WrongInputError."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from cluster.data.repositories.repository import CA, REGION, Bucket
from cluster.data.waiting import for_each
from cluster.machinery.objects import Key
from federation.applications.command.keys.choice import KeyChoice, bucket_at, choose_key, still_works
from federation.applications.command.keys.holders import DEFAULT, Holder, find, is_federations, is_same_key, key_id_of
from federation.applications.command.keys.servers import UNKNOWN
from federation.applications.command.options import rejected

_LIST = "`federate bucket-keys` shows the Secrets and their keys."


@dataclass(frozen=True, slots=True)
class Change:
    holder: Holder
    choice: KeyChoice | None
    """None if an earlier run has written the key."""


def named_holders(names: Sequence[str], holders: Sequence[Holder]) -> list[Holder]:
    """Return the Secret for each NAMESPACE or NAMESPACE/SECRET."""
    chosen: dict[Key, Holder] = {}
    for name in names:
        found = [each for each in holders if each.has_repository and name in (each.secret.namespace, str(each.secret))]
        if not found:
            raise rejected(f"{name} has no BackupSchedule with the key of a bucket", _LIST)
        if found[1:]:
            raise rejected(f"namespace {name} has several keys", f"Name one Secret, such as {found[0].secret}.")
        chosen[found[0].secret] = found[0]
    return list(chosen.values())


def default_holder(holders: Sequence[Holder]) -> Holder:
    if (default := find(holders, DEFAULT)) is None:
        raise rejected(
            "the federation has no default bucket",
            "Set one with `federate bucket-keys --replace --default --bucket URL`.",
        )
    return default


def holder_for(name: str, holders: Sequence[Holder]) -> Holder:
    """Return the Secret of NAMESPACE or NAMESPACE/SECRET, or that of the bucket that a new namespace would get."""
    is_known = any(each.has_repository and each.secret.namespace == name.partition("/")[0] for each in holders)
    return named_holders([name], holders)[0] if is_known else default_holder(holders)


def with_key(holder: Holder, url: str, key: Mapping[str, str]) -> Bucket:
    """Return one of the Secret's buckets with another key. The region and the CA belong to the bucket, and stay."""
    return bucket_at(url, {name: holder.values.get(name, "") for name in (REGION, CA)} | dict(key))


async def plan_named(names: Sequence[str], key: Mapping[str, str], holders: Sequence[Holder]) -> list[Change]:
    """Give the key, or keys that are issued with it, to these namespaces."""
    chosen = named_holders(names, holders)
    if is_federations(key, holders):
        _require_default_bucket(chosen, default_holder(holders))
    return await for_each(chosen, lambda holder: _change(holder, key, holders, renews=True))


async def plan_default(key: Mapping[str, str], holders: Sequence[Holder]) -> list[Change]:
    """Return the changes of the namespaces whose key is the federation's, or was issued with it."""
    default = default_holder(holders)

    def has_key(holder: Holder) -> bool:
        return is_same_key(holder.values, default.values) or is_same_key(holder.values, key)

    followers = [
        holder
        for holder in holders
        if holder.has_repository and _uses(holder, default)
        if has_key(holder) or any(map(holder.was_issued_with, (default.key_id, key_id_of(key))))
    ]
    changes = await for_each(followers, lambda holder: _change(holder, key, holders))
    _require_issuing([change for change in changes if not has_key(change.holder)])
    return changes


async def plan_issue(names: Sequence[str], holders: Sequence[Holder]) -> list[Change]:
    """Give these namespaces new keys that are issued with the federation's."""
    default, chosen = default_holder(holders), named_holders(names, holders)
    _require_default_bucket(chosen, default)
    changes = await for_each(chosen, lambda holder: _change(holder, default.values, holders, renews=True))
    _require_issuing(changes)
    return changes


async def _change(holder: Holder, key: Mapping[str, str], holders: Sequence[Holder], *, renews: bool = False) -> Change:
    """Keep a key that was issued with the given one. With `renews`, keep it only to finish its replacement."""
    url, namespace = holder.urls[0], holder.secret.namespace
    if holder.was_issued_with(key_id_of(key)) and (holder.replaced or not renews) and await still_works(holder, url):
        return Change(holder, None)
    choice = await choose_key(with_key(holder, url, key), namespace, holders)
    if choice.issues and holder.urls[1:]:
        why = f"Secret {holder.secret} is used for several repositories, and an issued key reaches only one"
        raise rejected(why, "Give each BackupSchedule its own Secret.")
    return Change(holder, choice)


def _uses(holder: Holder, default: Holder) -> bool:
    """Compare the whole URL, which a tenant chooses. With `BUCKET/wiki`, namespace `data` would get wiki's files."""
    return {url.rstrip("/") for url in holder.urls} == {default.urls[0].rstrip("/")}


def _require_default_bucket(chosen: Sequence[Holder], default: Holder) -> None:
    for holder in chosen:
        if not _uses(holder, default):
            why = f"the federation's key is only for {default.urls[0]}, and Secret {holder.secret} has another URL"
            raise rejected(why, UNKNOWN.advice(holder.secret.namespace))


def _require_issuing(changes: Sequence[Change]) -> None:
    for change in changes:
        if (choice := change.choice) and not choice.issues:
            why = choice.untested or f"the server is not MinIO, or does not allow that for the key {choice.key_id}"
            raise rejected(f"cannot issue a key for {choice.namespace}: {why}", choice.server.advice(choice.namespace))
