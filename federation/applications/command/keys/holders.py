"""Finds the federation's Secrets that have the key of a bucket, and says which namespaces share one."""

import base64
import contextlib
import hashlib
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from cluster.api.resources import SECRETS
from cluster.client.rest import ApiClient
from cluster.data.applications.selection import list_all
from cluster.data.errors import BackupError
from cluster.data.kinds import SCHEDULES
from cluster.data.repositories.repository import KEY_ID, SECRET_KEY, Bucket, parse_location
from cluster.machinery.objects import Key, Object, annotations_of, key_of
from cluster.wording import printable
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.placement.rollout.revisions import snapshot_source

DEFAULT, URL = Key(SYSTEM_NAMESPACE, "hanse-bucket"), "url"
"""The Secret with the bucket for new repositories and the federation's key, and its entry for the bucket."""
REPLACED = "federation.hanse.io/replaced-keys"
"""Annotation of a Secret: the IDs of its earlier keys that a member may still use, separated by spaces."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Holder:
    """A Secret with a key. Outside the system namespace, a tenant may have written any of this."""

    secret: Key
    version: str
    values: Mapping[str, str] = field(repr=False)
    urls: Sequence[str]
    """Those of the BackupSchedules that use the Secret, or else that of the default bucket."""
    replaced: Sequence[str]

    @property
    def key_id(self) -> str:
        return key_id_of(self.values)

    @property
    def has_repository(self) -> bool:
        return bool(self.urls) and self.secret != DEFAULT

    def buckets(self) -> Iterator[Bucket]:
        for url in self.urls:
            with contextlib.suppress(BackupError):  # the schedule's status has this error
                if isinstance(location := parse_location(url, self.values), Bucket):
                    yield location

    def was_issued_with(self, key_id: str) -> bool:
        return self.key_id.startswith(issued_prefix(key_id))


def issued_prefix(key_id: str) -> str:
    """Return how the IDs begin that are issued with this key. Unlike an annotation, that is in every copy of a key."""
    return f"hanse-{hashlib.sha256(key_id.encode()).hexdigest()[:6]}"


def values_of(secret: Object | None) -> dict[str, str]:
    data = (secret or {}).get("data") or {}
    return {key: base64.b64decode(value or "").decode(errors="replace") for key, value in data.items()}


def encoded(values: Mapping[str, str]) -> dict[str, str]:
    return {key: base64.b64encode(value.encode()).decode() for key, value in values.items()}


def key_id_of(values: Mapping[str, str]) -> str:
    return printable(values.get(KEY_ID, "").strip())


def is_same_key(one: Mapping[str, str], other: Mapping[str, str]) -> bool:
    """Compare the secret part too. An ID proves nothing, because it is in every presigned URL."""
    return all(one.get(name, "").strip() == other.get(name, "").strip() for name in (KEY_ID, SECRET_KEY))


def holder_of(secret: Object, urls: Iterable[str] = ()) -> Holder:
    values, annotations = values_of(secret), annotations_of(secret)
    return Holder(
        secret=key_of(secret),
        version=secret["metadata"]["resourceVersion"],
        values=values,
        urls=[values.get(URL, "").strip()] if key_of(secret) == DEFAULT else sorted(urls),
        replaced=printable(annotations.get(REPLACED, "")).split(),
    )


async def read_holders(federation: ApiClient) -> list[Holder]:
    """Return all Secrets with a key, also those that no BackupSchedule uses. Raises ApiError."""
    schedules = await list_all(federation, SCHEDULES)
    secrets = (await federation.list(SECRETS, field_selector="type!=helm.sh/release.v1"))["items"] or ()
    return holders_among(schedules, secrets)


def holders_among(schedules: Iterable[Object], secrets: Iterable[Object]) -> list[Holder]:
    urls: dict[Key, set[str]] = defaultdict(set)
    for schedule in schedules:
        if (repository := schedule["spec"]["repository"])["url"].startswith("s3:"):
            urls[Key(schedule["metadata"]["namespace"], repository["secretName"])].add(repository["url"])
    return [
        holder_of(secret, urls[key_of(secret)])
        for secret in sorted(secrets, key=key_of)
        if (secret.get("data") or {}).get(KEY_ID)
        and not snapshot_source({**secret, "apiVersion": "v1", "kind": "Secret"})
    ]


def find(holders: Iterable[Holder], secret: Key) -> Holder | None:
    return next((holder for holder in holders if holder.secret == secret), None)


def namespaces_with(key: Mapping[str, str], holders: Iterable[Holder]) -> set[str]:
    """Return the namespaces whose backups use the key."""
    return {each.secret.namespace for each in holders if each.has_repository and is_same_key(each.values, key)}


def is_federations(key: Mapping[str, str], holders: Iterable[Holder]) -> bool:
    return (default := find(holders, DEFAULT)) is not None and is_same_key(default.values, key)


def namespaces_reading(key: Mapping[str, str], holders: Iterable[Holder]) -> set[str]:
    """Return the namespaces that have the key in any Secret, except the federation's own."""
    return {each.secret.namespace for each in holders if is_same_key(each.values, key)} - {SYSTEM_NAMESPACE}


def sharing_warnings(
    key: Mapping[str, str], namespaces: Collection[str], holders: Sequence[Holder], reached: Collection[str] = ()
) -> list[str]:
    """
    Return a warning if several namespaces have the key, or if it reaches the backups of one that does not have it.

    `reached` has those that a trial has found. The federation's key reaches the default bucket without a trial.
    """
    names, key_id, others = sorted(namespaces), key_id_of(key), set(reached)
    if (default := find(holders, DEFAULT)) and is_same_key(default.values, key):
        url = _bare(default.urls[0])
        others |= {each.secret.namespace for each in holders if each.has_repository and url in map(_bare, each.urls)}
    if names[1:]:
        risk = f"Namespaces {', '.join(names)} share the bucket key {key_id}, so each can delete the others' backups."
    elif listed := ", ".join(sorted(others.difference(names))):
        risk = f"Namespace {names[0]} has the bucket key {key_id}, which also reaches the backups of {listed}."
    else:
        return []
    return [f"{risk} `federate bucket-keys` shows how each namespace gets a narrower key."]


def _bare(url: str) -> str:
    return url.rstrip("/")


def key_warnings(holders: Sequence[Holder]) -> list[str]:
    """Return what `federate status` says. It sends no request to a bucket, and so only compares the keys."""
    warnings = []
    for holder in (each for each in holders if each.has_repository):
        warnings += sharing_warnings(holder.values, namespaces_with(holder.values, holders), holders)
        if holder.replaced:
            warnings.append(
                f"Namespace {holder.secret.namespace} may still use the bucket key {', '.join(holder.replaced)}. "
                "Repeat the `federate bucket-keys` command that replaced it, before you revoke it."
            )
    return list(dict.fromkeys(warnings))
