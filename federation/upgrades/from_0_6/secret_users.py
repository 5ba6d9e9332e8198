"""Lets existing Secrets follow their users. Each stays in the members where something else may use it."""

from collections.abc import Iterable, Iterator
from functools import partial

from cluster.api import resources
from cluster.client.discovery import preferred_resources
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.data.applications.selection import list_if_served
from cluster.data.kinds import WORKLOADS
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ServiceUnavailable
from cluster.wording import pluralize
from federation.api.refs import Ref, ref_of
from federation.caches.effective_policy import REBALANCE, rebalance_request
from federation.membership.fleet import Fleet
from federation.membership.retention.marks import is_managed
from federation.placement.confined_secrets import is_key
from federation.placement.dependencies import dependencies_of
from federation.placement.roles import extensions
from federation.placement.secret_uses import (
    FOLLOWS_USERS,
    NEEDED_IN,
    SECRET,
    SECRET_READERS,
    is_cluster_token,
    may_read,
    named_secrets,
    needed_in,
)
from federation.upgrades.change import Change
from federation.upgrades.reading import from_members, placed_templates

_USERS = {(kind.group, kind.kind) for kind in (*WORKLOADS, resources.PODS)} | {
    ("", "PersistentVolume"),
    ("", "ServiceAccount"),
    ("networking.k8s.io", "Ingress"),
    ("storage.k8s.io", "StorageClass"),
    *extensions.BINDINGS,
    *extensions.ROLES,
}
_DEFINITIONS = resources.named("customresourcedefinitions.apiextensions.k8s.io")


async def check_secret_users(fleet: Fleet) -> list[Change]:
    placed = await placed_templates(fleet.federation)
    unchecked = {
        ref: (template, {each.cluster for each in record.clusters})
        for ref, (template, record) in placed.items()
        if ref[:2] == SECRET and record.defaults_version < FOLLOWS_USERS and not record.policy
        if rebalance_request(template) == record.rebalanced and not (is_key(template) or is_cluster_token(template))
    }
    if not unchecked:
        return []
    used: dict[Ref, set[str]] = {}
    for template, record in placed.values():
        for secret in _secrets_of(template):
            used.setdefault(secret, set()).update(record.holders())
    own = await from_members(fleet, partial(_own_uses, secrets=list(unchecked)))
    changes, others = [], []
    for ref, (template, clusters) in unchecked.items():
        if not used.get(ref):
            kept, why = clusters, "nothing in the federation names it, so its users are unknown"
        else:
            kept = {name for name in clusters if name not in own or ref in own[name]}
            why = "the member's own objects may use it"
        annotations = {NEEDED_IN: ",".join(sorted(kept | needed_in(template)))} if kept else {}
        sentences = [f"{ref} gets the annotation {NEEDED_IN}={value}, because {why}." for value in annotations.values()]
        if unused := sorted(clusters - kept - used.get(ref, set())):
            sentences.append(f"{ref} is deleted in {', '.join(unused)}, unless a federated workload may read it there.")
        if sentences:
            changes.append(Change(" ".join(sentences), partial(_adopt, fleet, [ref], annotations), needs_release=True))
        else:
            others.append(ref)
    if others:
        text = f"{pluralize(len(others), 'Secret')} with a user in each member will follow those users."
        changes.append(Change(text, partial(_adopt, fleet, others, {}), needs_release=True))
    return changes


async def _adopt(fleet: Fleet, secrets: Iterable[Ref], annotations: dict[str, str]) -> None:
    """A rebalance places an object by the current rules. One write has both, so that the exception is never late."""
    patch = {"metadata": {"annotations": {**annotations, REBALANCE: utc_now().isoformat(timespec="milliseconds")}}}
    for secret in secrets:
        await fleet.federation.patch(resources.SECRETS, secret.name, patch, namespace=secret.namespace)


def _secrets_of(obj: Object) -> Iterator[Ref]:
    yield from (Ref(*SECRET, each.namespace, each.name) for each in dependencies_of(obj) if each.kind == SECRET[1])
    yield from named_secrets(obj)


async def _own_uses(member: ApiClient, secrets: Iterable[Ref]) -> set[Ref]:
    """Return the Secrets that objects which the federation has not created name or may read. Raises ApiError."""
    served, missing = await preferred_resources(member)
    custom = {
        (each["spec"]["group"], each["spec"]["names"]["kind"]) for each in await list_if_served(member, _DEFINITIONS)
    }
    if {version.rpartition("/")[0] for version in missing} & {group for group, _ in custom}:
        raise ServiceUnavailable("some custom resources cannot be listed")
    objects = await list_if_served(member, *(kind for kind in served if (kind.group, kind.kind) in _USERS | custom))
    by_ref = {ref_of(obj): obj for obj in objects}
    # What a controller has created is described by its owner.
    own = [obj for obj in objects if not is_managed(obj) and not _has_builtin_owner(obj)]
    own += (obj for obj in objects if obj["kind"] == "Pod" and not obj["metadata"].get("ownerReferences"))
    found = {secret for obj in own for secret in _secrets_of(obj)}
    for binding in (obj for obj in own if ref_of(obj)[:2] in extensions.BINDINGS):
        accounts, ref = list(extensions.bound_accounts(binding)), extensions.bound_role(binding)
        namespaces = {ref_of(binding).namespace or account.namespace for account in accounts}
        role = by_ref.get(ref, {})
        found.update(
            secret
            for secret in secrets
            if secret.namespace in namespaces and (may_read(role, secret.name) or ref.name in SECRET_READERS)
        )
    return found


def _has_builtin_owner(obj: Object) -> bool:
    kinds = {kind.kind for kind in WORKLOADS}
    owners = obj["metadata"].get("ownerReferences") or ()
    return any(owner["kind"] in kinds and resources.by_kind(owner["apiVersion"], owner["kind"]) for owner in owners)
