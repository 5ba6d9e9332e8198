"""
The application that platform histories roll out in stages: what its user does, and the properties of its rollouts.

It is a workload with a Secret that changes in place, and a ConfigMap that is replaced and pruned. The properties
compare what reaches the members with what the user has approved, and read nothing from the federation.
"""

import asyncio
import base64
import contextlib
import functools
import itertools
import random
from collections import Counter

from cluster.api.resources import CONFIG_MAPS, DAEMON_SETS, DEPLOYMENTS, NAMESPACES, SECRETS, Resource
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key, Object
from cluster.machinery.status_errors import NotFound
from federation.api.refs import Ref, placement_key
from federation.api.resources import OVERRIDE_POLICIES, PLACEMENTS, PROPAGATION_POLICIES
from federation.caches.effective_policy import REBALANCE
from federation.placement.rollout.requests import APPROVE
from tests.fakes.fake_member import FakeMember
from tests.fakes.member.store import DELETED, Change, place_of
from tests.federations.simulated.api import AUTOSCALERS
from tests.federations.simulated.pods import BAD, STATEFUL_SETS, image_of
from tests.federations.simulated.properties import Properties
from tests.federations.simulated.rollout_fleet import stage, workload

APP, CANARY = Key("bank", "ledger"), "west"
VARIANTS = ((DEPLOYMENTS, False), (STATEFUL_SETS, False), (DAEMON_SETS, False), (DEPLOYMENTS, True))
"""The kind of the workload, and whether it has an autoscaler."""
UNADMITTED, SPREAD = "a revision that its stage has not admitted", "a failed revision has spread"
MISSING = "a running revision lacks an object"
SYNC_SECONDS = 8
"""The time in which a member that answers receives all objects that were written together."""


async def put(client: ApiClient, resource: Resource, namespace: str, name: str, **fields: object) -> Object:
    """Create or replace an object."""
    metadata = {"name": name, **({"namespace": namespace} if namespace else {})}
    obj = {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata, **fields}
    return await client.apply(resource, obj, field_manager="history")


class StagedApplication:
    def __init__(self, api: ApiClient, holds: Properties, chance: random.Random, variant: int) -> None:
        self._api, self._holds, self._chance = api, holds, chance
        self._resource, self._is_autoscaled = VARIANTS[variant % len(VARIANTS)]
        self._overrides_secret = variant % 3 != 0
        self._selector = {"apiVersion": "apps/v1", "kind": self._resource.kind, "name": APP.name}
        self._on_failure, self._numbers = chance.choice(("Halt", "Rollback")), itertools.count(1)
        self._excluded: list[str] = []
        self._pruned: list[str] = []
        self._members: dict[str, FakeMember] = {}
        self._approved, self._tried = {"app:v0", "password-0"}, {"app:v0", "password-0"}
        """The images and passwords that the user has approved, and those that the canary has had with a ready Pod."""

    async def create(self) -> str:
        await put(self._api, NAMESPACES, "", APP.namespace)
        await self._put_policy()
        await put(self._api, CONFIG_MAPS, APP.namespace, "settings-0")
        await put(self._api, SECRETS, *APP, stringData={"password": "password-0"})
        if self._is_autoscaled:
            spec = {"scaleTargetRef": self._selector, "minReplicas": 4, "maxReplicas": 12}
            await put(self._api, AUTOSCALERS, *APP, spec=spec)
        await asyncio.sleep(1)
        pod = {"containers": [{"name": "app", "image": "app:v0"}], "volumes": _volumes("settings-0")}
        size = {} if self._resource is DAEMON_SETS else {"replicas": 4}
        await put(self._api, self._resource, *APP, spec=workload(self._resource.kind, APP.name, pod, **size)["spec"])
        return f"a staged {self._resource.kind}, autoscaled: {self._is_autoscaled}, onFailure: {self._on_failure}"

    # Properties.

    def follow(self, member: FakeMember) -> None:
        self._members[member.name] = member
        member.api.store.listeners.append(functools.partial(self._changed, member))

    def _changed(self, member: FakeMember, change: Change) -> None:
        resource = next((kind for kind in (self._resource, SECRETS) if place_of(kind) == change.place), None)
        if change.stored.key != APP or resource is None or change.type == DELETED:
            return
        if member.name == CANARY and (ready := {pod.image for pod in self._pods(CANARY) if pod.ready}):
            self._tried |= {*ready, *map(_revision, member.objects(SECRETS, APP.namespace))}
        revision = _revision(change.stored.decode(resource))
        if change.old is not None and revision == _revision(change.old.decode(resource)):
            return
        self._holds.tell(f"{member.name} gets {revision}")
        if member.name != CANARY and BAD in revision:
            self._holds.fail(f"{SPREAD}: {revision} in {member.name}")
        elif member.name != CANARY and revision not in self._approved & self._tried:
            self._holds.fail(f"{UNADMITTED}: {revision} in {member.name}")

    async def check_dependencies(self) -> None:
        """Run until cancelled."""
        seconds: Counter[str] = Counter()
        while True:
            await asyncio.sleep(1)
            for name, member in self._members.items():
                copy = member.get(self._resource, APP.name, APP.namespace)
                needed = [(SECRETS, APP.name), (CONFIG_MAPS, _config_map(copy))] if copy else []
                lacking = [title for resource, title in needed if member.get(resource, title, APP.namespace) is None]
                is_writable = name not in self._holds.away | self._holds.left and not self._holds.frozen
                seconds[name] = seconds[name] + is_writable if lacking else 0
                if seconds[name] == SYNC_SECONDS and is_writable:
                    self._holds.fail(f"{MISSING}: {lacking} in {name}")

    async def unfinished(self) -> str:
        """Describe the Placements, unless every member runs the latest revision and nothing else."""
        wanted = {await self._latest(resource) for resource in (self._resource, SECRETS)}
        members = [member for name, member in self._members.items() if name not in self._holds.left]
        running = {pod.image if pod.ready else "unready" for member in members for pod in self._pods(member.name)}
        running |= {_revision(secret) for member in members for secret in member.objects(SECRETS, APP.namespace)}
        if running == wanted:
            return ""
        return f"{running} instead of {wanted}: {[await self._placed(kind) for kind in (self._resource, SECRETS)]}"

    def _pods(self, member: str) -> list:
        return self._holds.pods[member].pods.get(APP, [])

    # What the user does.

    async def good_image(self) -> str:
        return await self._set_image("v")

    async def bad_image(self) -> str:
        return await self._set_image(BAD)

    async def new_password(self) -> str:
        await put(self._api, SECRETS, *APP, stringData={"password": (password := f"password-{next(self._numbers)}")})
        return f"the staged Secret has {password}"

    async def prune(self) -> str:
        """Replace the ConfigMap by one with another name, as kustomize and `kubectl apply --prune` do."""
        old, new = _config_map(await self._get(self._resource)), f"settings-{next(self._numbers)}"
        await put(self._api, CONFIG_MAPS, APP.namespace, new)
        done = await self._set_image("v", volumes=_volumes(new))
        with contextlib.suppress(NotFound):  # an adopted revision may refer to one that was pruned before
            await self._api.delete(CONFIG_MAPS, old, namespace=APP.namespace)
        self._pruned.append(old)
        return f"{done} with {new}, and {old} is pruned"

    async def approve(self) -> str:
        tokens = []
        for resource in (self._resource, SECRETS):
            message = (await self._placed(resource)).get("rollout", {}).get("message", "")
            if APPROVE in message:
                self._approved |= {await self._latest(kind) for kind in (resource, SECRETS)}
                tokens.append(message.rpartition("=")[2])
                await self._patch(resource, {"metadata": {"annotations": {APPROVE: tokens[-1]}}})
        return f"approved: {tokens}"

    async def override(self) -> str:
        if self._overrides_secret:
            return await self.override_password()
        change = {"op": "add", "path": "/spec/template/metadata/labels/tuned", "value": str(next(self._numbers))}
        spec = {"resourceSelectors": [self._selector], "overrideRules": [{"overriders": {"plaintext": [change]}}]}
        await put(self._api, OVERRIDE_POLICIES, *APP, spec=spec)
        return "an override changes the staged Pod template"

    async def override_password(self) -> str:
        """Override the password in all clusters, or stop doing so."""
        name, password = "password", f"password-{next(self._numbers)}"
        if await self._password_override():
            await self._api.delete(OVERRIDE_POLICIES, name, namespace=APP.namespace)
            return "the staged Secret is no longer overridden"
        change = {"op": "replace", "path": "/data/password", "value": base64.b64encode(password.encode()).decode()}
        selector = {"apiVersion": "v1", "kind": SECRETS.kind, "name": APP.name}
        spec = {"resourceSelectors": [selector], "overrideRules": [{"overriders": {"plaintext": [change]}}]}
        await put(self._api, OVERRIDE_POLICIES, APP.namespace, name, spec=spec)
        return f"an override gives the staged Secret {password}"

    async def scale(self) -> str:
        if self._is_autoscaled:
            name, replicas = self._chance.choice(sorted(self._members)), self._chance.randint(1, 3)
            if copy := self._members[name].get(DEPLOYMENTS, APP.name, APP.namespace):
                self._members[name].put(DEPLOYMENTS, {**copy, "spec": {**copy["spec"], "replicas": replicas}})
            return f"the autoscaler in {name} chooses {replicas}"
        if self._resource is DAEMON_SETS:
            return await self.rebalance()
        await self._patch(self._resource, {"spec": {"replicas": (replicas := self._chance.randint(4, 6))}})
        return f"the staged workload is scaled to {replicas}"

    async def rebalance(self) -> str:
        await self._patch(self._resource, {"metadata": {"annotations": {REBALANCE: str(next(self._numbers))}}})
        return "the staged workload is rebalanced"

    async def move(self) -> str:
        self._excluded = [] if self._excluded else ["east"]
        await self._put_policy()
        return f"the staged workload avoids {self._excluded}"

    async def lose_policy(self) -> str:
        await asyncio.sleep(1)  # a revision that the controller first sees without a policy has no stages
        await self._api.delete(PROPAGATION_POLICIES, APP.name, namespace=APP.namespace)
        await asyncio.sleep(10)
        await self._put_policy()
        await asyncio.sleep(1)
        return "the staged policy was deleted and applied again"

    async def repair(self) -> str:
        """Do what the messages advise, so that the next revision can reach all members."""
        for name in self._pruned:
            await put(self._api, CONFIG_MAPS, APP.namespace, name)
        await asyncio.sleep(1)
        await self.rebalance()
        return await self.good_image()

    async def _put_policy(self) -> None:
        stages = [stage("canary", CANARY, soakSeconds=2), {"name": "production", "approval": "Manual"}]
        spec = {
            "resourceSelectors": [self._selector],
            "placement": {"clusterAffinity": {"exclude": self._excluded}},
            "rollout": {"stages": stages, "progressDeadlineSeconds": 25, "onFailure": self._on_failure},
        }
        await put(self._api, PROPAGATION_POLICIES, *APP, spec=spec)

    async def _set_image(self, tag: str, **pod: object) -> str:
        pod["containers"] = [{"name": "app", "image": (image := f"app:{tag}{next(self._numbers)}")}]
        await self._patch(self._resource, {"spec": {"template": {"spec": pod}}})
        return f"the staged workload has {image}"

    async def _patch(self, resource: Resource, patch: Object) -> None:
        await self._api.patch(resource, APP.name, patch, namespace=APP.namespace)

    async def _get(self, resource: Resource) -> Object:
        return await self._api.get(resource, APP.name, namespace=APP.namespace)

    async def _latest(self, resource: Resource) -> str:
        """Return the image or the password that the user asks for."""
        return (resource is SECRETS and await self._password_override()) or _revision(await self._get(resource))

    async def _password_override(self) -> str:
        try:
            policy = await self._api.get(OVERRIDE_POLICIES, "password", namespace=APP.namespace)
        except NotFound:
            return ""
        return base64.b64decode(policy["spec"]["overrideRules"][0]["overriders"]["plaintext"][0]["value"]).decode()

    async def _placed(self, resource: Resource) -> Object:
        key = placement_key(Ref(resource.group, resource.kind, *APP))
        return (await self._api.get(PLACEMENTS, key.name, namespace=key.namespace))["spec"]

    async def has_failed(self) -> bool:
        phases = {(await self._placed(kind)).get("rollout", {}).get("phase") for kind in (self._resource, SECRETS)}
        return not phases.isdisjoint(("Halted", "RolledBack"))


def _volumes(config_map: str) -> list[Object]:
    return [{"name": "a", "configMap": {"name": config_map}}, {"name": "b", "secret": {"secretName": APP.name}}]


def _config_map(obj: Object) -> str:
    return obj["spec"]["template"]["spec"]["volumes"][0]["configMap"]["name"]


def _revision(obj: Object) -> str:
    return image_of(obj) if "spec" in obj else base64.b64decode(obj["data"]["password"]).decode()
