"""Sites without a federation, whose backup controllers share a bucket. Each can run the database of data_sites.py."""

import asyncio
import base64
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

from cluster.api.resources import NAMESPACES, PODS, SECRETS, Resource, named
from cluster.client.rest import ApiClient
from cluster.data.kinds import CLAIMS, RESTORES, SCHEDULES
from cluster.data.repositories.repository import Repository, declared_repository
from cluster.machinery.objects import Object
from tests.fakes.fake_member import FakeMember
from tests.fakes.member.controllers import STATEFUL_SETS
from tests.federations.simulated.data_copies import Kubelets, simulated_kubelets
from tests.federations.simulated.data_restic import Storage, simulated_restic
from tests.federations.simulated.data_sites import FILE, NAME, NAMESPACE, Site, Volume, numbers_in, separate_clocks
from tests.federations.simulated.stack import background
from tests.federations.templates import stateful_set

KEYS = dict.fromkeys(("RESTIC_PASSWORD", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"), base64.b64encode(b"a").decode())
DECLARED = {"url": "s3:http://127.0.0.1/backups", "secretName": "repository"}
REPOSITORY: Repository = declared_repository(DECLARED["url"], {"data": KEYS})


class BackupSite(Site):
    client: ApiClient

    async def create(self, kind: Resource, name: str, **fields: object) -> Object:
        metadata = {"name": name, **({"namespace": NAMESPACE} if kind.namespaced else {})}
        obj = {"apiVersion": kind.api_version, "kind": kind.kind, "metadata": metadata, **fields}
        return await self.client.create(kind, obj)

    async def edit(self, kind: Resource, name: str = NAME, **spec: object) -> None:
        await self.client.patch(kind, name, {"spec": spec}, namespace=NAMESPACE)

    async def add_claim(self, name, text, **labels):
        spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
        await self.create(CLAIMS, name, spec=spec)
        await self.client.patch(CLAIMS, name, {"metadata": {"labels": labels}}, namespace=NAMESPACE)
        self.nodes.provision(self.claim(name))
        (self.folder(self.claim(name)) / FILE).write_text(text)

    async def start_database(self, replicas: int = 1) -> None:
        spec = stateful_set(NAME, replicas)["spec"] | {"persistentVolumeClaimRetentionPolicy": {"whenScaled": "Retain"}}
        await self.create(STATEFUL_SETS, NAME, spec=spec)
        await self.until(lambda: self.has_database and len(self.volume) > 2)

    async def stop_database(self) -> None:
        await self.edit(STATEFUL_SETS, replicas=0)
        await self.until(lambda: not self.member.get(PODS, f"{NAME}-0", NAMESPACE))

    async def schedule(self, **spec: object) -> Object:
        """Create the schedule, and return its status after the first attempt."""
        spec = {"schedule": "@every 10s", "repository": DECLARED, "retention": {"last": 2}, **spec}
        await self.create(SCHEDULES, NAME, spec=spec)
        await self.until(lambda: self.reason("Ready"))
        return self.status

    @property
    def status(self) -> Object:
        return self.member.get(SCHEDULES, NAME, NAMESPACE).get("status") or {}

    def reason(self, condition: str) -> str:
        return next((each["reason"] for each in self.status.get("conditions", ()) if each["type"] == condition), "")

    async def backups(self, count: int = 1) -> None:
        """Wait for that many attempts."""
        for _ in range(count):
            last = self.status.get("lastScheduleTime")
            await self.until(lambda last=last: self.status.get("lastScheduleTime") != last)

    async def restore(self, **spec: object) -> Object:
        """Return the status of a VolumeRestore after its first attempt, and delete it."""
        await self.create(RESTORES, NAME, spec={"repository": DECLARED, "schedule": NAME, **spec})
        await self.until(lambda: self._restored().get("phase") in ("Completed", "Failed"))
        status = self._restored()
        await self.client.delete(RESTORES, NAME, namespace=NAMESPACE)
        return status

    def _restored(self) -> Object:
        return self.member.get(RESTORES, NAME, NAMESPACE).get("status") or {}

    async def until(self, condition) -> None:
        for _ in range(600):
            if condition():
                return
            await asyncio.sleep(0.5)
        raise AssertionError([obj.get("status") for kind in (SCHEDULES, RESTORES) for obj in self.member.objects(kind)])

    async def keep_ticking(self) -> None:
        while True:
            await asyncio.sleep(1)
            self.tick()


def saved(bucket: Storage) -> dict[str, Volume]:
    """Return the database's numbers in each backup."""
    return {
        snapshot.tags[0].removeprefix("name="): numbers_in(content)
        for snapshot in bucket.snapshots()
        for path, content in snapshot.files.items()
        if path.endswith(f"data-db-0/data/{FILE}")
    }


@contextlib.asynccontextmanager
async def backup_sites(home: Path, *names: str, has_instant_copies: bool = False) -> AsyncIterator[tuple]:
    """Yield the bucket and the sites."""
    async with contextlib.AsyncExitStack() as exits:
        bucket, writes, sites = exits.enter_context(simulated_restic(home)), [], []
        exits.enter_context(separate_clocks())
        if has_instant_copies:
            exits.enter_context(simulated_kubelets(Kubelets(bucket)))
        for name in names:
            member = await exits.enter_async_context(FakeMember(name))
            sites.append(site := BackupSite(member, bucket, writes))
            site.client = await exits.enter_async_context(ApiClient(member.config))
            site.nodes.add_node()
            await site.create(NAMESPACES, NAMESPACE)
            await site.create(named("storageclasses.storage.k8s.io"), "local", provisioner="local.hanse.io")
            await site.create(SECRETS, "repository", data=KEYS)
            await exits.enter_async_context(site.running())
            await exits.enter_async_context(background(site.keep_ticking()))
        yield bucket, *sites
