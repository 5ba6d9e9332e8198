"""
The claims and the record of a warm standby in its cluster. See federation/decisions/0041-warm-standby.md.

The claims have only instant copies, and other names than the application's. The record names the copy that all of them
have, so writing it completes an update. Every method can be repeated, and raises BackupError or ApiError.
"""

import base64
import contextlib
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from functools import partial
from pathlib import Path

import msgspec

from cluster.api.resources import SECRETS
from cluster.api.storage.claims import is_bound_to
from cluster.backups.backup import Report
from cluster.backups.claim_groups import ClaimGroup
from cluster.backups.claims import former_name, set_aside, set_contents, volume_of
from cluster.backups.errors import BackupError
from cluster.backups.history.contents import contents_of, copy_of, is_lost
from cluster.backups.instant.copies import InstantCopies
from cluster.backups.kinds import CLAIMS, RETAINED, RETAINED_REASON, RETAINED_SINCE
from cluster.backups.objects import cleaned
from cluster.backups.repository import Directory, Repository
from cluster.backups.saved_secrets import restore_secret
from cluster.backups.selection import list_all
from cluster.backups.session import open_session
from cluster.backups.standby.record import STANDBY, StandbyCopy, decode_copy, standby_metadata, standby_name
from cluster.backups.standby.seeds import SELECTED_NODE, find_seeds, select_node, takes_pods
from cluster.backups.stopping import wait_until_unused
from cluster.backups.volumes import Volumes
from cluster.backups.waiting import for_each, wait_until
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object, annotations_of, labels_of, name_of
from cluster.machinery.quantity import parse_quantity
from cluster.machinery.status_errors import AlreadyExists, NotFound

_SESSION = "hanse-standby"
_WAIT_SECONDS = 60
_CLONE_ATTEMPTS = 3
_NO_REPOSITORY = Repository(Directory(Path()), "")


class StandbyStorage:
    def __init__(self, client: ApiClient, namespace: str, schedule: str) -> None:
        self._client, self._namespace, self._schedule = client, namespace, schedule
        self.copies = InstantCopies(client, namespace)

    async def claims(self) -> dict[str, Object]:
        listed = await list_all(self._client, CLAIMS, self._namespace, STANDBY)
        return {name_of(claim): claim for claim in listed if self._is_own(claim)}

    def _is_own(self, obj: Object) -> bool:
        return STANDBY in labels_of(obj) and annotations_of(obj).get(STANDBY) == self._schedule

    async def _record(self) -> Object | None:
        with contextlib.suppress(NotFound):
            secret = await self._client.get(SECRETS, standby_name(self._schedule), namespace=self._namespace)
            if not self._is_own(secret):
                raise BackupError(f"the standby needs the name of Secret {name_of(secret)} for its record")
            return secret
        return None

    async def read(self) -> StandbyCopy | None:
        """Return the record, without checking that the copy still exists."""
        if (secret := await self._record()) is None:
            return None
        return decode_copy(base64.b64decode((secret.get("data") or {}).get("record", "")), f"Secret {name_of(secret)}")

    async def write(self, copy: StandbyCopy) -> None:
        data = {"record": base64.b64encode(copy.encode()).decode()}
        if secret := await self._record():
            await self._client.update(SECRETS, {**secret, "data": data})
        else:
            metadata = standby_metadata(self._schedule, self._namespace, self._schedule)
            await self._client.create(SECRETS, {"metadata": metadata, "data": data})

    async def holders(self, copy: StandbyCopy) -> dict[str, Object]:
        """Return the claim that has the copy of each of the application's claims, or nothing if one is missing."""
        by_volume = {}
        for claim in await list_all(self._client, CLAIMS, self._namespace):
            name = claim["spec"].get("volumeName")
            if name in copy.volumes.values() and not (is_lost(claim) or claim["metadata"].get("deletionTimestamp")):
                volume = await volume_of(self._client, claim)
                if volume is not None and is_bound_to(volume, claim):  # two claims name it while it is renamed
                    by_volume[name] = claim
        holders = {name: by_volume[volume] for name, volume in copy.volumes.items() if volume in by_volume}
        if len(holders) < len(copy.volumes):
            return {}
        complete = await self.copies.complete(map(name_of, holders.values()))
        return holders if any(entry.name == copy.name for entry in complete) else {}

    async def provide(
        self,
        claims: Mapping[str, Object],
        groups: Callable[[], Awaitable[Sequence[ClaimGroup]]],
        copies: Mapping[str, Sequence[str]],
        image: str,
    ) -> dict[str, Object]:
        """Return a bound claim for each of the source's. A new one begins with one of the `copies` if it can."""
        present = await self.claims()
        for name, claim in claims.items():
            await self._ensure(name, claim, present.get(standby_name(name)))
        present = await self.claims()
        is_bound = all(present[standby_name(name)]["spec"].get("volumeName") for name in claims)
        for group in () if is_bound else await groups():
            if unbound := [name for name in group.claims if not present[standby_name(name)]["spec"].get("volumeName")]:
                await self._bind(group, {name: copies[name] for name in unbound}, image)
                present = await self.claims()
        return {name: present[standby_name(name)] for name in claims}

    async def _ensure(self, name: str, source: Object, claim: Object | None) -> None:
        spec = cleaned(source, self._namespace)["spec"]
        if claim is not None and (is_lost(claim) or claim["metadata"].get("deletionTimestamp")):
            await self._delete(claim)
            raise BackupError(f"claim {name_of(claim)} has lost its volume, and is replaced")
        if claim is not None:
            if _size(spec) > _size(claim["spec"]):
                patch = {"spec": {"resources": spec["resources"]}}
                await self._client.patch(CLAIMS, name_of(claim), patch, namespace=self._namespace)
            return
        if why := await self.copies.why_class_unavailable(spec.get("storageClassName") or ""):
            raise BackupError(why)
        metadata = standby_metadata(name, self._namespace, self._schedule)
        try:
            await self._client.create(CLAIMS, {"metadata": metadata, "spec": spec})
        except AlreadyExists as error:
            raise BackupError(f"the standby needs the name of claim {metadata['name']}") from error

    async def _bind(self, group: ClaimGroup, copies: Mapping[str, Sequence[str]], image: str) -> None:
        """A Pod with the workload's constraints puts the volumes on a node where the workload can run."""
        client, namespace = self._client, self._namespace
        seeds = await find_seeds(client, namespace, copies)
        if seeds and len(copies) == len(group.claims):
            await select_node(client, namespace, map(standby_name, copies), next(iter(seeds.values())).node)
        renamed = msgspec.structs.replace(group, claims=tuple(map(standby_name, group.claims)))
        async with open_session(client, namespace, _SESSION) as session:
            await Volumes.mount(session, [renamed], _NO_REPOSITORY, image, writable=True)
            await session.delete_pods(wait=True)
        for name, seed in seeds.items():
            with contextlib.suppress(BackupError):  # the volume is on another disk, so all files are sent
                await self.copies.share(seed.claim, seed.copy, standby_name(name))

    async def remove(self, keep: Collection[str] = ()) -> None:
        """Delete all claims but those for the application's claims `keep`. Without any, delete the record first."""
        if not keep and (secret := await self._record()):
            await self._client.delete(SECRETS, name_of(secret), namespace=self._namespace)
        kept = set(map(standby_name, keep))
        await for_each((claim for name, claim in (await self.claims()).items() if name not in kept), self._delete)

    async def _delete(self, claim: Object) -> None:
        options = {"preconditions": {"uid": claim["metadata"]["uid"]}}
        with contextlib.suppress(NotFound):
            await self._client.delete(CLAIMS, name_of(claim), namespace=self._namespace, options=options)

    async def why_unusable(self, copy: StandbyCopy) -> str:
        """Return why the application cannot start from the copy."""
        if not (holders := await self.holders(copy)):
            return "a claim no longer has the copy"
        for claim in holders.values():
            if not await takes_pods(self._client, node := await self.copies.node_of(name_of(claim))):
                return f"node {node}, which has the copy, takes no Pods"
        return ""

    async def promote(self, copy: StandbyCopy, sequence: int, old: Sequence[Object], report: Report) -> None:
        """Make the copy the application's claims, which then continue the backup `sequence`. `old` are set aside."""
        client, namespace = self._client, self._namespace
        await wait_until_unused(client, namespace, [*copy.claims, *map(name_of, old)], 0)
        if not (holders := await self.holders(copy)):
            raise BackupError("a claim no longer has the copy")

        async def make_room(claim: Object) -> None:
            why = f"it has the data of {name_of(claim)} from before a failover to the warm standby"
            await set_aside(client, claim, why, _WAIT_SECONDS)

        async def promote_claim(name: str) -> None:
            if self._is_own(claim := holders[name]):
                await self._rename(copy, name, claim, sequence, "a failover has not finished", name)
            elif name_of(claim) != name:
                raise BackupError(f"the copy of claim {name} was set aside as {name_of(claim)}")
            elif not contents_of(claim).ancestors:  # the renaming was interrupted
                await set_contents(client, claim, copy_of(copy.contents[name], sequence))
            metadata = copy.claims[name]["metadata"]
            labels = {**metadata.get("labels", {}), RETAINED: None}
            annotations = {**metadata.get("annotations", {}), RETAINED_REASON: None, RETAINED_SINCE: None}
            patch = {"metadata": {"labels": labels, "annotations": annotations}}
            await client.patch(CLAIMS, name, patch, namespace=namespace)

        await for_each(old, make_room)
        await for_each(copy.claims, promote_claim)
        for secret in copy.secrets:
            await restore_secret(client, namespace, secret, report, replace=True)

    async def retire(self, copy: StandbyCopy, why: str) -> None:
        """Keep the files of the copy in retained claims, which nothing updates."""
        for name, claim in (await self.claims()).items():
            original = next((original for original in copy.claims if standby_name(original) == name), "")
            is_usable = original and not is_lost(claim) and claim["spec"].get("volumeName") == copy.volumes[original]
            if is_usable and copy.name in await self.copies.names(name):
                kept = former_name({"metadata": {**claim["metadata"], "name": original}})
                await self._rename(copy, original, claim, copy.sequence, why, kept)
        await self.remove()

    async def _rename(self, copy: StandbyCopy, name: str, claim: Object, sequence: int, why: str, to: str) -> None:
        await self.copies.activate(name_of(claim), copy.name, replace=True)
        await set_contents(self._client, claim, copy_of(copy.contents[name], sequence))
        claim = await self._client.get(CLAIMS, name_of(claim), namespace=self._namespace)
        await set_aside(self._client, claim, why, _WAIT_SECONDS, to)


def _size(spec: Object) -> float:
    return float(parse_quantity(spec["resources"]["requests"]["storage"]))


async def read_copy(client: ApiClient, namespace: str, schedule: str) -> StandbyCopy | None:
    """Return the record of the warm standby's last complete copy, if this cluster has one."""
    return await StandbyStorage(client, namespace, schedule).read()


async def clone_copy(client: ApiClient, namespace: str, schedule: str, into: str) -> StandbyCopy | None:
    """Create the application's claims in the namespace `into`, with the files of the last complete copy, if any."""
    storage = StandbyStorage(client, namespace, schedule)
    for remaining in reversed(range(_CLONE_ATTEMPTS)):
        if (copy := await storage.read()) is None:
            return None
        try:
            await for_each(copy.claims, partial(_create_beside, client, storage, copy, into))
            if (copy := await storage.read()) is None:
                return None
            for name in copy.claims:
                await storage.copies.share(standby_name(name), copy.name, name, into)
        except (BackupError, NotFound):  # an update may have replaced the copy meanwhile
            if remaining:
                continue
            raise
        for name in copy.claims:
            await InstantCopies(client, into).activate(name, copy.name)
        return copy
    raise AssertionError


async def _create_beside(client: ApiClient, storage: StandbyStorage, copy: StandbyCopy, into: str, name: str) -> None:
    manifest = cleaned(copy.claims[name], into)
    manifest["metadata"].setdefault("annotations", {})[SELECTED_NODE] = await storage.copies.node_of(standby_name(name))
    with contextlib.suppress(AlreadyExists):
        await client.create(CLAIMS, manifest)

    async def obstacle() -> str:
        phase = ((await client.get(CLAIMS, name, namespace=into)).get("status") or {}).get("phase")
        return "" if phase == "Bound" else f"claim {name} has no volume"

    await wait_until(obstacle, _WAIT_SECONDS)
