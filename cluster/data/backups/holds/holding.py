"""Holds the restored copy of an application, and releases it. Both are repeatable. Raises BackupError or ApiError."""

import contextlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from cluster.api.resources import PODS, SECRETS, SERVICES, Resource, named
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.applications.changes.creation import Author, create_objects, missing_objects
from cluster.data.applications.changes.privileges import (
    EXCEEDS,
    find_privileged,
    is_tenant,
    namespace_administrator,
    reaches_beyond_namespace,
)
from cluster.data.applications.changes.session import open_session
from cluster.data.applications.finished_jobs import JOBS
from cluster.data.applications.objects import runs_pods
from cluster.data.applications.selection import list_all
from cluster.data.backups.holds import parts
from cluster.data.backups.holds.parts import NAME, ON_RELEASE, Waiting, identity
from cluster.data.backups.isolation.confinement import isolate
from cluster.data.backups.isolation.policies import dns_policy_name
from cluster.data.backups.isolation.probe import delete_probe
from cluster.data.errors import BackupError
from cluster.data.kinds import NETWORK_POLICIES, SESSION, WORKLOADS, kind_of, title_of
from cluster.machinery.objects import Object, annotations_of, key_of, name_of
from cluster.machinery.status_errors import Forbidden, NotFound

_POLICIES = (dns_policy_name(NAME), NAME)
"""The first is created last, once the isolation is proven."""
_CHANGED_KINDS = (SERVICES, JOBS, named("cronjobs.batch"))
_POLICY_KIND = f"{NETWORK_POLICIES.kind}.{NETWORK_POLICIES.group}"


@dataclass(frozen=True, slots=True)
class Hold:
    objects: Sequence[Object]
    """What the restore may create."""
    waiting: Sequence[str]
    """The titles of the objects that are left out, suspended or internal."""
    is_isolated: bool
    why_stopped: str
    """Why the namespace is not isolated, if workloads wait for that reason."""


async def hold(
    client: ApiClient,
    namespace: str,
    source: str,
    objects: Sequence[Object],
    *,
    storage_classes: Mapping[str, str],
    image: str,
    privileged: bool,
) -> Hold | None:
    """Prepare a namespace for the objects of another. Return None if none that it lacks could act."""
    missing, earlier = await missing_objects(client, objects, namespace), await _read(client, namespace)
    acting = [obj for obj in missing if parts.must_wait(obj, is_isolated=False) or parts.held(obj, namespace) != obj]
    if not acting and earlier is None:
        return None
    why_stopped = await _isolate(client, namespace, image) if any(map(runs_pods, missing)) else ""
    withheld = [obj for obj in acting if parts.must_wait(obj, is_isolated=not why_stopped)]
    left_out = set(map(identity, withheld))
    now = [obj for obj in objects if identity(obj) not in left_out]
    restored = set(map(identity, objects))
    kept = [*(obj for obj in (earlier.objects if earlier else ()) if identity(obj) not in restored), *withheld]
    waiting = Waiting(kept, parts.related_to(kept, now), storage_classes)
    secret = parts.secret_for(waiting, namespace, source, privileged=privileged)
    await (client.create if earlier is None else client.update)(SECRETS, secret)
    is_isolated = await get_or_none(client, NETWORK_POLICIES, _POLICIES[0], namespace) is not None
    changed = [obj for obj in now if parts.held(obj, namespace) != obj]
    titles = list(map(title_of, (*changed, *withheld)))
    return Hold(
        [parts.held(obj, namespace) for obj in now], titles, is_isolated, why_stopped * any(map(runs_pods, withheld))
    )


async def _read(client: ApiClient, namespace: str) -> Waiting | None:
    secret = await get_or_none(client, SECRETS, NAME, namespace)
    return None if secret is None else parts.waiting_in(secret)


async def _isolate(client: ApiClient, namespace: str, image: str) -> str:
    """Let the namespace's Pods reach only each other and DNS, or return why that is not possible."""
    policies = {name_of(each): each for each in await list_all(client, NETWORK_POLICIES, namespace, f"!{SESSION}")}
    if policies.keys() >= set(_POLICIES):
        return ""
    await _open(client, namespace)
    for kind in (PODS, *WORKLOADS):
        listed = await list_all(client, kind, namespace, f"!{SESSION}")
        if others := [obj for obj in listed if runs_pods(obj) and not obj["spec"].get("suspend")]:
            return f"isolating the namespace would cut off {title_of(others[0])}, which it already has"
    if open_ones := [name for name, each in policies.items() if each["spec"].get("egress") and name not in _POLICIES]:
        return f"NetworkPolicy {open_ones[0]}, which the namespace already has, would let them connect"
    try:
        await isolate(client, namespace, NAME, image)
    except (BackupError, Forbidden) as error:
        await _open(client, namespace)
        return error.why if isinstance(error, BackupError) else f"the namespace cannot be isolated: {error}"
    return ""


async def _open(client: ApiClient, namespace: str) -> None:
    """Delete the isolation, and what an interrupted proof of it has left."""
    await delete_probe(client, namespace)
    for name in reversed(_POLICIES):
        with contextlib.suppress(NotFound):
            await client.delete(NETWORK_POLICIES, name, namespace=namespace)


async def release(client: ApiClient, namespace: str, *, privileged: bool = False) -> list[str]:
    """End the hold, and return the titles of the objects that have waited. The Secret is deleted last."""
    async with open_session(client, namespace), contextlib.AsyncExitStack() as exits:
        found = await _read(client, namespace)
        changed = [
            (kind, obj)
            for kind in _CHANGED_KINDS
            for obj in await list_all(client, kind, namespace)
            if ON_RELEASE in annotations_of(obj)
        ]
        if not (found or changed or await get_or_none(client, NETWORK_POLICIES, NAME, namespace)):
            raise BackupError(f"namespace {namespace} has no held copy", "Name the namespace that was given to --into.")
        waiting = found or Waiting((), (), {})
        gone = await missing_objects(client, waiting.related, namespace)
        objects = [*waiting.objects, *(obj for obj in waiting.related if obj not in gone)]
        author = Author(client)
        if not privileged:  # the namespace's users can edit the Secret
            objects = await _unprivileged(client, objects, namespace, waiting.storage_classes)
            author = await exits.enter_async_context(namespace_administrator(client, namespace))
        # The application's own policies take over without a gap.
        await create_objects(client, [obj for obj in objects if kind_of(obj) == _POLICY_KIND], namespace, None, author)
        await _open(client, namespace)
        for kind, obj in changed:
            await _undo(author, kind, obj)
        try:
            await create_objects(client, objects, namespace, waiting.storage_classes, author)
        except BackupError as error:
            advice = f"Correct that, and run the command again. To do without these objects, delete Secret {NAME}."
            raise BackupError(f"the rest of the copy is released, but {error.why}", advice) from error
        with contextlib.suppress(NotFound):
            await client.delete(SECRETS, NAME, namespace=namespace)
    return [*(title_of(obj) for _, obj in changed), *map(title_of, waiting.objects)]


async def _unprivileged(
    client: ApiClient, objects: Sequence[Object], namespace: str, storage_classes: Mapping[str, str]
) -> list[Object]:
    """Apply a restore's rule, and return the objects. Existing cluster-scoped ones are left out."""
    if await is_tenant(client, namespace):
        return list(objects)
    missing = await missing_objects(client, objects, namespace)
    if titles := ", ".join(map(title_of, await find_privileged(client, missing, namespace, storage_classes))):
        advice = f"If you trust everyone who can write to the repository or to Secret {NAME}, use --privileged."
        raise BackupError(f"the copy {EXCEEDS}: {titles}", advice)
    return [obj for obj in objects if obj in missing or not reaches_beyond_namespace(obj)]


async def _undo(author: Author, kind: Resource, obj: Object) -> None:
    """Keep the field managers, so that the next server-side apply does not conflict."""
    patch, key = parts.release_patch(obj), dict(zip(("namespace", "name"), key_of(obj), strict=True))
    await author.patch(kind, {**patch, "metadata": {**patch["metadata"], **key}})
    if managers := obj["metadata"].get("managedFields"):
        await author.patch(kind, {"metadata": {**key, "managedFields": managers}})
