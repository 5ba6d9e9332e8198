"""The workloads with claims in a platform history: whatever happens, each runs only where it first had its data."""

import functools
import random

from cluster.api import resources
from cluster.api.resources import DEPLOYMENTS, SECRETS
from cluster.client.rest import ApiClient
from federation.api.resources import PROPAGATION_POLICIES
from federation.caches.effective_policy import REBALANCE
from federation.membership.retention.stateful_sets import ordinals_of
from tests.fakes.fake_member import FakeMember
from tests.fakes.member.controllers import STATEFUL_SETS
from tests.fakes.member.store import DELETED, Change, place_of
from tests.federations.simulated.properties import CLAIMS, Properties
from tests.federations.simulated.staged_application import put
from tests.federations.templates import STORAGE, stateful_set
from tests.integration.federation.members import deployment

RECORDS = "records"
_WORKLOADS = ((STATEFUL_SETS, "db"), (DEPLOYMENTS, "wiki"), (DEPLOYMENTS, "indexer"))


class StoredApplication:
    def __init__(self, api: ApiClient, holds: Properties, seed: int) -> None:
        self._api, self._holds, self._chance = api, holds, random.Random(seed)
        self.homes: dict[str, str] = {}
        """The member in which each claim was first used."""
        self._with_secret: set[str] = set()

    def follow(self, member: FakeMember) -> None:
        member.api.store.listeners.append(functools.partial(self._changed, member.name))

    async def create(self) -> None:
        await put(self._api, resources.NAMESPACES, "", RECORDS)
        await put(self._api, SECRETS, RECORDS, "login", stringData={"password": "first"})
        await put(self._api, CLAIMS, RECORDS, "pages", spec=STORAGE)
        database = stateful_set("db", 3)
        del database["spec"]["persistentVolumeClaimRetentionPolicy"]
        await put(self._api, STATEFUL_SETS, RECORDS, "db", spec=database["spec"])
        for name in ("wiki", "indexer"):
            spec = deployment(name, RECORDS, replicas=3)["spec"]
            spec["template"]["spec"]["volumes"] = [
                {"name": "pages", "persistentVolumeClaim": {"claimName": "pages"}},
                {"name": "login", "secret": {"secretName": "login"}},
            ]
            await put(self._api, DEPLOYMENTS, RECORDS, name, spec=spec)

    async def change(self, clusters: list[str]) -> str:
        """Scale a workload, also to zero, ask for a rebalance, or select other clusters."""
        chance = self._chance
        kind, name = chance.choice(_WORKLOADS)
        if (what := chance.choice(("scale", "scale", "rebalance", "policy"))) == "policy":
            scheduling = chance.choice(({}, {"rebalance": True}, {"mode": "Duplicated"}, {"preference": "Aggregated"}))
            placement = {"clusterAffinity": {"clusterNames": chance.sample(clusters, chance.randint(1, len(clusters)))}}
            selectors = [{"apiVersion": "apps/v1", "kind": each} for each in ("Deployment", "StatefulSet")]
            spec = {"resourceSelectors": selectors, "placement": {**placement, "replicaScheduling": scheduling}}
            await put(self._api, PROPAGATION_POLICIES, RECORDS, "all", spec=spec)
            return f"the workloads with claims get {spec['placement']}"
        request = {"metadata": {"annotations": {REBALANCE: str(chance.random())}}}
        patch = {"spec": {"replicas": chance.randint(0, 5)}} if what == "scale" else request
        await self._api.patch(kind, name, patch, namespace=RECORDS)
        return f"{name} gets {patch}"

    def _changed(self, member: str, change: Change) -> None:
        if change.stored.key.namespace != RECORDS or change.type == DELETED:
            return
        claims = []
        if change.place == place_of(STATEFUL_SETS):
            claims = [f"data-db-{ordinal}" for ordinal in ordinals_of(change.stored.decode(STATEFUL_SETS))]
        elif change.place == place_of(DEPLOYMENTS) and change.stored.decode(DEPLOYMENTS)["spec"]["replicas"]:
            claims = ["pages"]
        elif change.place == place_of(SECRETS):
            self._with_secret.add(member)
            if len(self._with_secret) > 1:
                self._holds.fail(f"a Secret whose users are in one member has reached {sorted(self._with_secret)}")
        for claim in claims:
            if (home := self.homes.setdefault(claim, member)) != member:
                self._holds.fail(f"{change.stored.key} starts in {member}, but the data of {claim} is in {home}")
