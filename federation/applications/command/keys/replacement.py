"""Replaces keys: tests the new ones, writes them, waits for the members, and says which old ones can be revoked."""

import asyncio
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass

from cluster.api.resources import SECRETS
from cluster.client.rest import ApiClient
from cluster.data.applications.selection import list_all
from cluster.data.buckets import trials as bucket_trials
from cluster.data.repositories.bucket import BucketError
from cluster.data.repositories.repository import CA, REGION, SESSION_TOKEN, Bucket
from cluster.data.waiting import for_each
from cluster.machinery.objects import Object, name_of
from cluster.waiting import Wait
from federation.api.resources import CLUSTERS
from federation.applications.command.keys import plan
from federation.applications.command.keys.choice import secret_values
from federation.applications.command.keys.handover import Handover
from federation.applications.command.keys.holders import (
    DEFAULT,
    REPLACED,
    URL,
    Holder,
    encoded,
    find,
    holder_of,
    is_federations,
    is_same_key,
    key_id_of,
    namespaces_reading,
    read_holders,
    sharing_warnings,
)
from federation.applications.command.keys.plan import Change
from federation.applications.command.keys.servers import server_warnings
from federation.applications.command.keys.sharing import require_no_wider
from federation.applications.command.keys.users import with_users
from federation.applications.command.options import rejected
from federation.applications.description.objects import own_object
from federation.errors import FederateError
from federation.migration.progress import Unfinished
from federation.placement.members import member_of

_POLL_SECONDS = 2.0


@dataclass(frozen=True, kw_only=True, slots=True)
class KeyReplacer:
    """Every method raises FederateError or ApiError, can be repeated, and returns what `--json` prints."""

    federation: ApiClient
    members: Mapping[str, ApiClient]
    report: Callable[[str], None]
    confirm: Callable[[str], None] = lambda _: None
    seconds: float = 3600
    verify: bool = True
    dry_run: bool = False

    async def replace(self, names: Sequence[str], key: Mapping[str, str]) -> Object:
        """Give the key to these namespaces."""
        return await self._run(await plan.plan_named(names, key, await read_holders(self.federation)))

    async def issue(self, names: Sequence[str]) -> Object:
        """Give these namespaces new keys that are issued with the federation's."""
        return await self._run(await plan.plan_issue(names, await read_holders(self.federation)))

    async def replace_default(self, key: Mapping[str, str]) -> Object:
        """Replace the federation's key, also in the namespaces that depend on it."""
        default = plan.default_holder(holders := await read_holders(self.federation))
        bucket = plan.with_key(default, default.urls[0], key)
        return await self._run(await plan.plan_default(secret_values(bucket), holders), bucket)

    async def set_default(self, bucket: Bucket) -> Object:
        """Choose the bucket for new namespaces. Those in another bucket stay there, with their keys."""
        default = find(await read_holders(self.federation), DEFAULT)
        if default is not None and default.urls == [str(bucket)]:
            return await self.replace_default(secret_values(bucket))
        return await self._run([], bucket)

    async def _run(self, changes: Sequence[Change], default: Bucket | None = None) -> Object:
        holders = await read_holders(self.federation)
        changes, warnings = await self._without_users(changes, default, holders)
        await require_no_wider([(each.holder, each.choice) for each in changes if each.choice], holders)
        buckets = [*(bucket for change in changes for bucket in change.holder.buckets()), *filter(None, [default])]
        warnings += [*_sharing(changes, holders), *await server_warnings(buckets)]
        for step in (steps := [*_steps(changes, default), *(f"Warning: {each}" for each in warnings)]):
            self.report(step)
        if self.dry_run:
            return {"steps": steps, "oldKeys": []}
        self.confirm("Continue?")
        if self.verify:
            await _try_keys(changes, default)
        written = await for_each(changes, self._carry_out)
        if default is not None:  # last, because a repeated command finds the namespaces by the old key
            written.append(await self._write_default(default))
        old_keys = sorted({key_id for holder in written for key_id in holder.replaced})
        await self._wait_for_members([holder for holder in written if holder.replaced], old_keys)
        holders = await read_holders(self.federation)
        results = [_result(key_id, holders) for key_id in old_keys]
        for line in _conclusion(results):
            self.report(line)
        return {"steps": steps, "oldKeys": results}

    async def _without_users(
        self, changes: Sequence[Change], default: Bucket | None, holders: Sequence[Holder]
    ) -> tuple[list[Change], list[str]]:
        """Return the changes that show the federation's key to no users, and a warning for each other one."""
        stored = find(holders, DEFAULT)
        key = default.variables if default else stored.values if stored else {}
        given = {
            choice.namespace: choice
            for change in changes
            if (choice := change.choice) and not choice.issues and is_same_key(choice.bucket.variables, key)
            if not is_same_key(change.holder.values, key)
        }
        readers = set() if default is None or is_federations(key, holders) else namespaces_reading(key, holders)
        ready = [name_of(each) for each in await list_all(self.federation, CLUSTERS) if member_of(each).ready]
        members = [self.members[name] for name in ready if name in self.members]
        warnings = []
        for namespace in (users := await with_users({*readers, *given}, self.federation, members)):
            if namespace in readers:
                why = f"the users of namespace {namespace} can read the key {key_id_of(key)}"
                raise rejected(why, "Create another key for the federation.")
            advice = given[namespace].server.advice(namespace)
            if default is None:
                raise rejected(f"the users of namespace {namespace} could read the federation's key", advice)
            warnings.append(
                f"Namespace {namespace} keeps the old key, because its users could read the new one. {advice}"
            )
        return [change for change in changes if change.holder.secret.namespace not in users], warnings

    async def _carry_out(self, change: Change) -> Holder:
        return await self._write(change.holder, await change.choice.obtain()) if change.choice else change.holder

    async def _write_default(self, bucket: Bucket) -> Holder:
        values = {URL: str(bucket), **secret_values(bucket)}
        if default := find(await read_holders(self.federation), DEFAULT):
            return await self._write(default, values)
        return holder_of(await self.federation.create(SECRETS, own_object(SECRETS, *DEFAULT, data=encoded(values))))

    async def _write(self, holder: Holder, values: Mapping[str, str]) -> Holder:
        """Record the old key in the same write, so that a repeated command still waits for it."""
        replaced = " ".join(sorted({*holder.replaced, holder.key_id} - {key_id_of(values)}))
        data = {**dict.fromkeys((SESSION_TOKEN, REGION, CA)), **encoded(values)}
        return await self._patch(holder, replaced, data)

    async def _patch(self, holder: Holder, replaced: str, data: Object) -> Holder:
        """Fail if the Secret has changed, for example because a deployment tool has written the old key again."""
        namespace, name = holder.secret
        patch = {
            "metadata": {"resourceVersion": holder.version, "annotations": {REPLACED: replaced or None}},
            "data": data,
        }
        secret = await self.federation.patch(SECRETS, name, patch, namespace=namespace, field_manager="federate")
        return holder_of(secret, holder.urls)

    async def _wait_for_members(self, holders: Sequence[Holder], old_keys: Collection[str]) -> None:
        wait = Wait(self.seconds, _POLL_SECONDS)
        handovers = (Handover(self.federation, holder, wait, self.report) for holder in holders)
        for error in await asyncio.gather(*(each.finish(self.members) for each in handovers), return_exceptions=True):
            if isinstance(error, Unfinished):
                raise FederateError(
                    "the new keys are written, but the old ones may still be in use",
                    why=str(error),
                    next_step=f"Do not revoke {', '.join(old_keys)} yet. Run the same command again to keep waiting.",
                ) from error
            if error is not None:
                raise error
        for holder in holders:
            await self._patch(holder, "", {})


def _steps(changes: Sequence[Change], default: Bucket | None) -> Iterator[str]:
    for change in changes:
        holder, choice = change.holder, change.choice
        if choice is None or (not choice.issues and is_same_key(choice.bucket.variables, holder.values)):
            yield f"Secret {holder.secret} keeps the key {holder.key_id}."
        else:
            new = "a new key that reaches only" if choice.issues else f"the key {choice.key_id}, for"
            yield f"Replace the key {holder.key_id} in Secret {holder.secret} with {new} {choice.repository}."
    if default is not None:
        yield f"Keep the key {key_id_of(default.variables)} for new namespaces in {default}, in Secret {DEFAULT}."


def _sharing(changes: Sequence[Change], holders: Sequence[Holder]) -> list[str]:
    """Return the warnings about the namespaces that get the given key itself."""
    if not (given := [choice for change in changes if (choice := change.choice) and not choice.issues]):
        return []
    reached = {namespace for choice in given for namespace in choice.reach.reached}
    warnings = sharing_warnings(given[0].bucket.variables, {choice.namespace for choice in given}, holders, reached)
    return warnings or list(dict.fromkeys(filter(None, (choice.reach.doubt for choice in given))))


async def _try_keys(changes: Sequence[Change], default: Bucket | None) -> None:
    """Test the key for all repositories, before any Secret gets it."""

    async def attempt(target: tuple[Bucket, str]) -> None:
        try:
            await bucket_trials.try_key(*target)
        except BucketError as error:
            advice = "Correct the key or its policy." if error.status else "To skip this test, add --no-verify."
            raise rejected(f"the new key failed a test in {target[0]}/{target[1]}: {error}", advice) from error

    targets = [
        (plan.with_key(change.holder, url, secret_values(choice.bucket)), choice.namespace)
        for change in changes
        if (choice := change.choice)
        for url in change.holder.urls
    ]
    await for_each([*targets, *([(default, bucket_trials.NO_NAMESPACE)] if default else [])], attempt)


def _result(key_id: str, holders: Sequence[Holder]) -> Object:
    """An issued key needs its issuer, because MinIO deletes a user's access keys with the user."""
    needed = [
        str(each.secret) for each in holders if key_id in (each.key_id, *each.replaced) or each.was_issued_with(key_id)
    ]
    return {"key": key_id, "canBeRevoked": not needed, "neededBy": needed}


def _conclusion(results: Sequence[Object]) -> Iterator[str]:
    if not results:
        yield "No replaced key is left to wait for."
        return
    yield "Backups of the federation and your copies of the Secrets have the old keys. Make new ones."
    for result in results:
        if result["canBeRevoked"]:
            yield f"You can now revoke the key {result['key']}. No Secret of the federation needs it."
            continue
        yield f"Do not revoke the key {result['key']}. These Secrets still need it: {', '.join(result['neededBy'])}."
        if str(DEFAULT) in result["neededBy"]:
            yield "Earlier backups contain it, so replace it too, with `federate bucket-keys --replace --default`."
