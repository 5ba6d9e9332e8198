"""An operator that adopts claims by label, and renames replaced instances, never runs a claim from another time."""

import asyncio
import random
import shutil

import pytest

from cluster.clock import utc_now
from cluster.data.kinds import CLAIMS, SCHEDULES
from cluster.machinery.objects import labels_of, name_of
from cluster.machinery.timestamps import format_time
from federation.api.resources import KIND_RULES
from federation.membership.retention.unmerged import is_unmerged
from tests.federations.simulated import data_applications as manifests
from tests.federations.simulated.data_objects import reference
from tests.federations.simulated.data_scenarios import protected_scenario
from tests.federations.simulated.data_sites import FILE, NAME, NAMESPACE
from tests.federations.simulated.data_workloads import DATABASES, PAUSED
from tests.federations.simulated.staged_application import put
from tests.seeds import SEED

pytestmark = pytest.mark.timeout(900)
DATABASE = DATABASES, {"metadata": {"name": NAME}, "spec": {**manifests.database(NAME)[1]["spec"], "adopts": True}}
RULE = {"target": {"group": DATABASES.group, "kind": DATABASES.kind}, "stop": {"annotation": PAUSED, "value": "true"}}
EVENTS = ("replace", "switch_over", "fail_over", "go_back")


class Instances:
    """The database has one instance at a time. Each event checks that it continues from the right claim."""

    def __init__(self, app):
        self._app, self._site, self._claim, self._serial = app, app.east, "data-db-0", 0
        app.east.writes_every_claim = app.west.writes_every_claim = True

    @property
    def _standby(self):
        return self._app.west if self._site is self._app.east else self._app.east

    def _running(self, site):
        return {claim for process in site.processes() for claim in process.folders if claim.startswith("data-db")}

    async def _continues(self, site, claim, written):
        await self._app.until(lambda now: now["cluster"] == site.name and not now["operation"] and self._running(site))
        labeled = {name_of(each) for each in site.member.objects(CLAIMS) if labels_of(each).get("app") == NAME}
        assert self._running(site) == labeled == {claim}
        assert site.numbers(claim)[: len(written)] == written != ()
        self._site, self._claim = site, claim

    async def _saved(self):
        """Return writes that every later copy and backup has."""
        written = self._site.numbers(self._claim)
        await asyncio.sleep(40)
        return written

    async def name_cache(self):
        """The federation then adds the names of the operator's present claims."""
        await self._app.api.patch(SCHEDULES, NAMESPACE, {"spec": {"claims": ["data-cache-0"]}}, namespace=NAMESPACE)

    async def replace(self):
        site, old, self._serial = self._site, self._site.claim(self._claim), self._serial + 1
        database = site.member.get(DATABASES, NAME, NAMESPACE)
        metadata = {"name": f"data-db-{self._serial}", "namespace": NAMESPACE, "ownerReferences": [reference(database)]}
        metadata["labels"] = {"app": NAME, "instance": str(self._serial)}
        new = site.nodes.create(CLAIMS, metadata, spec=database["spec"]["storage"])
        site.nodes.provision(new, site.node_of(self._claim))
        shutil.copy(site.folder(old) / FILE, site.folder(new) / FILE)
        await asyncio.sleep(30)
        site.nodes.delete(CLAIMS, old)
        self._claim = name_of(new)
        await self._continues(site, self._claim, await self._saved())

    async def switch_over(self):
        written, kept = self._site.numbers(self._claim), self._standby.claims()
        await self._app.operate("Restore", to=self._standby.name)
        await self._continues(self._standby, self._claim, written)
        assert all(numbers in self._site.volumes() for name, numbers in kept.items() if "standby" not in name)

    async def fail_over(self):
        """The instance is replaced before the lost site returns."""
        lost, claim, written = self._site, self._claim, await self._saved()
        await lost.change(power=False)
        await self._continues(self._standby, claim, written)
        await self.replace()
        await lost.change(power=True)
        await self._app.until(lambda _: is_unmerged(lost.claim(claim)))

    async def go_back(self):
        """Return to a time before a replacement."""
        claim, written = self._claim, self._site.numbers(self._claim)
        await asyncio.sleep(70)
        time = format_time(utc_now())
        await self.replace()
        newer = self._site.numbers(self._claim)
        await self._app.operate("Restore", at=time)
        await self._continues(self._site, claim, written)
        assert any(numbers[: len(newer)] == newer for numbers in self._site.claims().values())


def run(home, events, *others, warm):
    @protected_scenario(DATABASE, *others, warm=warm, loss_seconds=90, drills=False)
    async def history(app, _):
        await put(app.api, KIND_RULES, "", NAME, spec=RULE)
        instances = Instances(app)
        for event in events:
            await getattr(instances, event)()
            await app.protected()

    history(home)


@pytest.mark.parametrize("warm", [False, True], ids=["cold", "warm"])
class TestHistories:
    def test_a_return_to_a_lost_site(self, tmp_path, warm):
        run(tmp_path, ["fail_over", "switch_over"], warm=warm)

    def test_going_back_beside_a_stateful_set(self, tmp_path, warm):
        run(tmp_path, ["go_back"], manifests.stateful_set("cache"), warm=warm)

    def test_a_schedule_that_names_another_claim(self, tmp_path, warm):
        run(tmp_path, ["name_cache", "go_back"], manifests.stateful_set("cache"), warm=warm)

    def test_random_events(self, tmp_path, warm):
        run(tmp_path, random.Random(f"{SEED} {warm}").choices(EVENTS, k=4), warm=warm)
