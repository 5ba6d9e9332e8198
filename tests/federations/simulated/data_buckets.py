"""The events of generated histories that concern the bucket: retention, a new key, and the loss of all objects."""

import asyncio
import copy

from cluster.backups.kinds import RETENTION_SCOPE, SCHEDULES, WHOLE_HISTORY
from cluster.backups.repository import KEY_ID, SECRET_KEY
from federation.host.protection.keys.holders import DEFAULT, encoded, find, read_holders
from federation.host.protection.keys.replacement import KeyReplacer
from tests.federations.simulated.data_faults import Faults
from tests.federations.simulated.data_sites import NAMESPACE


class BucketEvents(Faults):
    """A part of `Disasters`, whose other methods these use."""

    def _backups(self) -> dict[str, str]:
        """Return the origin of each backup."""
        records = (dict(tag.partition("=")[::2] for tag in each.tags) for each in self._bucket.snapshots())
        own = f"{self._history.schedule}-"  # the bucket also has those of a group's other namespaces
        return {tags["name"]: tags["origin"] for tags in records if "record" in tags and tags["name"].startswith(own)}

    async def limit_history(self) -> None:
        """Keep one backup, and move the application. Of earlier origins, only the last files of a claim may stay."""
        properties = self._properties
        patch = {"metadata": {"annotations": {RETENTION_SCOPE: WHOLE_HISTORY}}, "spec": {"retention": {"last": 1}}}
        editing = self._stack.tenant.patch(SCHEDULES, self._history.schedule, patch, namespace=NAMESPACE)
        await self._run("kubectl patch backupschedule: keep the last backup of the whole history", editing)
        await asyncio.sleep(5)
        origins, claims = set(self._backups().values()), len(self._owner.claims())
        await self.switch_over()
        if properties.has_faults or not await self._until(lambda: set(self._backups().values()) - origins, 60):
            return
        await asyncio.sleep(5)
        left = [name for name, origin in self._backups().items() if origin in origins]
        self._tell(f"  earlier origins have the backups {left}")
        # Files that a move has copied completely need no backup. Claims that were given up have not been copied.
        may_stay = claims * len(origins) if properties.given_up or self._shape.is_replicated else 0
        properties.expect(len(left) <= may_stay, f"retention has spared {left}")

    async def replace_key(self) -> None:
        """Revoke the old key as soon as the command allows that. Later events may happen while it waits."""
        api, key = self._stack.api, dict.fromkeys((KEY_ID, SECRET_KEY), f"key-{len(self._commands)}")
        replacer = KeyReplacer(federation=api, members=self._clients, report=lambda _: None, seconds=200)
        for site in self._sites.values():
            site.nodes.has_heartbeats = True

        async def replace() -> None:
            has_default = find(holders := await read_holders(api), DEFAULT) is not None
            if not any(holder.has_repository for holder in holders):
                return  # the Secret is deleted, and will return with its key
            self._history.new_key = encoded(key)
            result = await (replacer.replace_default(key) if has_default else replacer.replace([NAMESPACE], key))
            for old in (each["key"] for each in result["oldKeys"] if each["canBeRevoked"]):
                self._tell(f"* the key {old} is revoked")
                self._bucket.revoked_keys.setdefault(old, 0)

        command = self._run("federate bucket-keys --replace", replace())
        self._faults.append(command)
        await self._until(command.done, self._chance.choice((5, 20, 90)))

    async def lose_bucket_and_site(self, seconds: str = "") -> None:
        """
        The keys delete all objects, and the site is lost a little later. The owner rewinds the repository.

        If each schedule has completed a backup in a new repository by then, the owner first lets the failover use it.
        """
        bucket = self._bucket
        self._tell("* all objects in the bucket are deleted")
        versions = copy.deepcopy(bucket.repositories)
        revocations = {url: content for url, content in bucket.objects.items() if url.endswith("/revocation")}
        bucket.repositories.clear()
        bucket.objects.clear()
        await asyncio.sleep(int(seconds or self._chance.choice((0, 0, 10, 70))))
        owner = self._owner
        await self.lose_site()
        await asyncio.sleep(self._chance.choice((5, 30, 90)))
        are_all_back = all(url in bucket.repositories and bucket.repositories[url].snapshots for url in versions)
        if self._backups() and are_all_back and not await self._until(lambda: self._owner is not owner, 600):
            return
        self._tell("$ provision backup rewind")
        for repository in versions.values():
            repository.locks.clear()
        bucket.repositories.update(versions)
        bucket.objects.update(revocations)
