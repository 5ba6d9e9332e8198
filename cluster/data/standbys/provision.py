"""Create a standby's claims on nodes where all of the application's Pods can run. Raises BackupError or ApiError."""

import contextlib
import datetime as dt
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NoReturn

import msgspec

from cluster.clock import utc_now
from cluster.data.applications.changes.provided_volumes import require_new_volumes
from cluster.data.applications.changes.session import open_session
from cluster.data.applications.claim_groups import claim_groups, without_layout
from cluster.data.applications.contents import is_lost
from cluster.data.applications.objects import cleaned
from cluster.data.applications.scheduling.layout import Layout, Site, possible_nodes
from cluster.data.applications.scheduling.placing import can_add_nodes, read_storage
from cluster.data.copies.restic.volumes import Volumes
from cluster.data.errors import BackupError
from cluster.data.kinds import CLAIMS, GROUP
from cluster.data.repositories.repository import Directory, Repository
from cluster.data.standbys.arrangement import arrange, each_alone
from cluster.data.standbys.record import FORMER_COPY, standby_metadata, standby_names
from cluster.data.standbys.seeds import Seed, begin_with, find_seeds, select_node
from cluster.data.standbys.storage import StandbyStorage, wait_until_bound
from cluster.data.waiting import for_each
from cluster.machinery.objects import Object, annotations_of, name_of
from cluster.machinery.quantity import parse_quantity
from cluster.machinery.status_errors import AlreadyExists
from cluster.machinery.timestamps import format_time, parse_time

NODE_WAIT_SECONDS = 600.0
"""How long a copy waits for its node to return, or to have room. A reboot must not cost a transfer of all files."""
_MISPLACED_SINCE = f"{GROUP}/misplaced-since"
"""Annotation of a claim that the record does not name, while the application's Pods could not run on its node."""
_SESSION = "hanse-standby"
_NO_REPOSITORY = Repository(Directory(Path()), "")


@dataclass(frozen=True, slots=True, kw_only=True)
class Wanted:
    claims: Mapping[str, Object]
    """The source's claims that are to be copied."""
    copies: Mapping[str, Sequence[str]]
    """The instant copies that they have. A new claim begins with one of them if it can."""
    pods: Sequence[Object]
    standby_claims: Mapping[str, Object]
    """The standby's claims that have a copy which is still needed, also of claims that are not copied now."""
    diverged: Collection[str]
    """The claims that lack writes of that copy, so that the next one needs a new claim."""
    image: str


async def provide(storage: StandbyStorage, wanted: Wanted, *, may_move: bool) -> dict[str, Object]:
    """Return a bound claim for each wanted one. With `may_move`, a claim on an unsuitable node gets a successor."""
    provision = _Provision(storage, wanted)
    staying = {name: claim for name, claim in wanted.standby_claims.items() if name not in wanted.diverged}
    if may_move or wanted.claims.keys() - staying.keys():
        staying |= await provision.create(staying, may_move=may_move)
    for name, claim in wanted.claims.items():
        if _size(claim) > _size(staying[name]):
            patch = {"spec": {"resources": claim["spec"]["resources"]}}
            await storage.client.patch(CLAIMS, name_of(staying[name]), patch, namespace=storage.namespace)
    return {name: staying[name] for name in wanted.claims}


class _Provision:
    def __init__(self, storage: StandbyStorage, wanted: Wanted) -> None:
        self._storage, self._wanted = storage, wanted
        self._client, self._namespace = storage.client, storage.namespace
        taken = set(map(name_of, wanted.standby_claims.values()))
        self._names = {name: next(each for each in standby_names(name) if each not in taken) for name in wanted.claims}
        """The name of each claim's next standby claim."""

    async def create(self, staying: Mapping[str, Object], *, may_move: bool) -> dict[str, Object]:
        """Return the new claims. An earlier attempt may have created them."""
        wanted, present = self._wanted, await self._storage.claims()
        new = wanted.claims.keys() - staying.keys()
        manifests = {name: self._manifest(name) for name in (wanted.claims if may_move else new)}
        for class_name in sorted({manifests[name]["spec"].get("storageClassName") or "" for name in new}):
            if why := await self._storage.copies.why_class_unavailable(class_name):
                raise BackupError(why)
        site, supply = await self._storage.site(), await read_storage(self._client)
        begun = {name: present[own] for name, own in self._names.items() if name in manifests and own in present}
        bound = {name: claim for name, claim in begun.items() if claim["spec"].get("volumeName") and not is_lost(claim)}
        current, started = (possible_nodes(site, supply, claims) for claims in (staying, bound))
        free = {name: list(map(name_of, site.nodes)) for name in manifests} | possible_nodes(site, supply, manifests)
        allowed = current | {
            name: sorted({*free[name], *current.get(name, ()), *started.get(name, ())}) for name in free
        }
        seeds = await self._seeds(new)  # also for a claim that has stayed for its recovery points
        preferred = {name: seed.node for name, seed in seeds.items()}
        preferred |= {name: nodes[0] for name, nodes in (*current.items(), *started.items()) if nodes}
        layout = arrange(site, self._namespace, wanted.pods, allowed, preferred)
        if not layout.obstacle:
            nodes = {name: node for name, node in layout.claim_nodes.items() if node not in current.get(name, ())}
        elif new and await can_add_nodes(self._client):
            nodes = dict.fromkeys(new, "")
        else:
            nodes = dict(self._anywhere(site, {name: allowed[name] for name in new}, preferred).claim_nodes)
        for name, node in nodes.items():
            is_misplaced = bool(node) and name in bound and node not in started.get(name, ())
            await self._ensure(manifests[name], begun.get(name), is_misplaced=is_misplaced)
        await self._bind({name: node for name, node in nodes.items() if name not in bound}, staying)
        for name in nodes.keys() & seeds.keys():
            if seeds[name].claim != self._names[name]:
                await begin_with(self._storage.copies, seeds[name], self._names[name])
        present = await self._storage.claims()
        return {name: present[self._names[name]] for name in nodes}

    def _anywhere(self, site: Site, allowed: Mapping[str, Sequence[str]], preferred: Mapping[str, str]) -> Layout:
        """A copy that the application cannot start from is still worth having, and is moved when there is room."""
        layout = arrange(site, self._namespace, each_alone(self._wanted.pods, allowed), allowed, preferred)
        if layout.obstacle:
            raise BackupError(layout.obstacle)
        return layout

    def _manifest(self, name: str) -> Object:
        metadata = standby_metadata(self._names[name], self._namespace, self._storage.schedule)
        return {"metadata": metadata, "spec": cleaned(self._wanted.claims[name], self._namespace)["spec"]}

    async def _seeds(self, names: Collection[str]) -> dict[str, Seed]:
        seeds = dict[str, Seed]()
        for name in names:
            seeds |= await find_seeds(self._client, self._namespace, {name: self._wanted.copies[name]})
        return seeds

    async def _ensure(self, manifest: Object, claim: Object | None, *, is_misplaced: bool) -> None:
        name = name_of(manifest)
        if claim is None:
            kind = {"apiVersion": CLAIMS.api_version, "kind": CLAIMS.kind}
            await require_new_volumes(self._client, [{**manifest, **kind}], self._namespace)
            try:
                await self._client.create(CLAIMS, manifest)
            except AlreadyExists as error:
                why = f"the standby needs a claim named {name}, but another claim has that name"
                raise BackupError(why, "Rename or delete that claim.") from error
        elif FORMER_COPY in annotations_of(claim) and not is_lost(claim):
            raise BackupError(f"claim {name} still has an earlier copy that must be kept")
        elif is_lost(claim) or claim["metadata"].get("deletionTimestamp"):
            await self._storage.delete(claim)
            raise BackupError(f"claim {name} was deleted or has lost its volume, so it is being replaced")
        elif is_misplaced:
            await self._replace_after_wait(claim)
        elif _MISPLACED_SINCE in annotations_of(claim):
            await self._set_misplaced_since(claim, None)

    async def _replace_after_wait(self, claim: Object) -> NoReturn:
        """Delete a claim on an unsuitable node once that has lasted, or if it has no copy. Raises BackupError."""
        name, now, is_empty = name_of(claim), utc_now(), False
        why = f"the application's Pods cannot run on the node of claim {name}"
        with contextlib.suppress(BackupError):  # a node that does not answer may have copies
            listing = await self._storage.copies.listing(name)
            is_empty = not (listing.copies or listing.incomplete)
        try:
            since = parse_time(annotations_of(claim).get(_MISPLACED_SINCE, ""))
        except ValueError:
            await self._set_misplaced_since(claim, format_time(since := now))
        if not is_empty and now < (until := since + dt.timedelta(seconds=NODE_WAIT_SECONDS)):
            raise BackupError(f"{why}, which is replaced if that lasts until {format_time(until)}")
        await self._storage.delete(claim)
        raise BackupError(f"{why}, so it is being replaced")

    async def _set_misplaced_since(self, claim: Object, time: str | None) -> None:
        metadata = {"uid": claim["metadata"]["uid"], "annotations": {_MISPLACED_SINCE: time}}
        await self._client.patch(CLAIMS, name_of(claim), {"metadata": metadata}, namespace=self._namespace)

    async def _bind(self, nodes: Mapping[str, str], staying: Mapping[str, Object]) -> None:
        if all(nodes.values()):
            for name, node in nodes.items():
                await select_node(self._client, self._namespace, [self._names[name]], node)
            await for_each(nodes, lambda name: wait_until_bound(self._client, self._namespace, self._names[name]))
        else:
            await self._bind_with_pods(self._names | {name: name_of(claim) for name, claim in staying.items()}, nodes)

    async def _bind_with_pods(self, names: Mapping[str, str], new: Collection[str]) -> None:
        """The node autoscaler adds a node only for a pending Pod."""
        wanted = self._wanted
        groups = claim_groups(wanted.claims.values(), wanted.pods, ())
        groups = without_layout(groups, wanted.pods, wanted.claims, wanted.claims.keys() - set(new))
        groups.sort(key=lambda group: any(name in new for name in group.claims))
        renamed = [
            msgspec.structs.replace(group, claims=tuple(names[name] for name in group.claims)) for group in groups
        ]
        async with open_session(self._client, self._namespace, _SESSION) as session:
            await Volumes.mount(session, renamed, _NO_REPOSITORY, wanted.image, writable=True)
            await session.delete_pods(wait=True)


def _size(claim: Object) -> float:
    return float(parse_quantity(claim["spec"]["resources"]["requests"]["storage"]))
