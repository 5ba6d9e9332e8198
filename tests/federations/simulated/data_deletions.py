"""Deletions at the federation that are undone, as events of the random histories in data_disasters.py."""

import asyncio
import contextlib

from cluster.api.resources import NAMESPACES, SECRETS
from cluster.backups.kinds import CLAIMS, SCHEDULES
from cluster.machinery.objects import name_of
from cluster.machinery.status_errors import NotFound
from federation.api.resources import PROPAGATION_POLICIES
from federation.host.deletions import find_deletion, list_deletions, restore
from tests.federations.simulated.data_faults import Faults
from tests.federations.simulated.data_predictions import Predictions
from tests.federations.simulated.data_sites import NAME, NAMESPACE

DELETIONS = ("namespace", "application", "workloads", "claim", "policy")
RESTORE_SECONDS = 300


class Deletions(Faults):
    _properties: Predictions

    async def undo_deletion(self, what: str = "", seconds: str = "") -> None:
        """The federation may restart at any step. Every write that was acknowledged must come back."""
        properties, chance = self._properties, self._chance
        if properties.has_faults or not all(command.done() for command in self._commands):
            return
        what, owner = what or chance.choice(DELETIONS), self._sites[properties.owner]
        self._tell(f"$ kubectl delete: the {what}")
        properties.is_deleted = True
        before = {name: len(numbers) for name, numbers in owner.claims().items() if "-standby" not in name}
        await self._delete(what)
        await asyncio.sleep(int(seconds or chance.choice((0, 3, 20, 70))))
        deletion = await find_deletion(self._stack.api, NAMESPACE)
        self._tell(f"$ federate retained restore {NAMESPACE}: {deletion.what}")
        command = asyncio.create_task(restore(self._stack.api, deletion, lambda line: self._tell(f"  {line}")))
        self._commands.append(command)
        for _ in range(chance.choice((0, 1, 3))):
            await asyncio.sleep(chance.uniform(0, 4))
            await self.crash("federation")
        await asyncio.wait([command], timeout=RESTORE_SECONDS)
        properties.expect(command.done(), "the restore has not ended")
        properties.check()
        properties.expect(not command.result(), f"the restore has notes: {command.result()}")
        properties.expect(not await list_deletions(self._stack.api), "the deletion is still kept")
        await asyncio.sleep(3)
        properties.undone(owner.name)
        shorter = [name for name, count in before.items() if len(owner.numbers(name)) < count]
        properties.expect(not set(shorter) - properties.given_up, f"these claims have not come back: {shorter}")

    async def _delete(self, what: str) -> None:
        if what == "namespace":
            await self._stack.api.delete(NAMESPACES, NAMESPACE)
            return
        manifests = [manifest for manifest in self._history.manifests if manifest[0].namespaced]
        protection = (PROPAGATION_POLICIES, SECRETS, SCHEDULES)
        workloads = [each for each in manifests if each[0] not in protection and "metadata" in each[1]]
        policies = (await self._stack.tenant.list(PROPAGATION_POLICIES, namespace=NAMESPACE))["items"]
        chosen = {
            "application": manifests,
            "workloads": workloads,
            "claim": [each for each in manifests if each[0] == CLAIMS] or workloads[:1],
            "policy": [(PROPAGATION_POLICIES, policy) for policy in policies],
        }[what]
        for kind, manifest in self._chance.sample(chosen, len(chosen)):
            with contextlib.suppress(NotFound):
                name = name_of(manifest) if "metadata" in manifest else NAME
                # The tenant may not delete the policy of `federate protect`, which acts on all kinds.
                await (self._stack.api if what == "policy" else self._stack.tenant).delete(
                    kind, name, namespace=NAMESPACE
                )
            await asyncio.sleep(self._chance.choice((0, 0, 0.3, 2)))
