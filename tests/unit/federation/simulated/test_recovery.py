"""After a restore, stages, approvals and budgets apply to whatever the operator chooses. `east` is in pull mode."""

import asyncio
import base64

import pytest
import pytest_asyncio

from cluster.api import resources
from cluster.api.resources import DEPLOYMENTS, SECRETS
from federation.api.resources import CLUSTERS
from federation.membership.ownership.mark import hold_of
from federation.recovery.run import Contradiction, adopt, overwrite
from federation.recovery.survey import Survey, survey
from tests.federations.simulated.rollout_fleet import NAMES, Fleet, fleet, stage, staged, wait_for, workload
from tests.long_runs import long_run

pytestmark = [long_run, pytest.mark.asyncio(loop_scope="module")]
STATEFUL_SETS = resources.named("statefulsets.apps")
APPROVE = "federation.hanse.io/approve"
CALM = 20
"""Virtual seconds after which a change that was going to happen has happened."""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def three(tmp_path_factory):
    async with fleet(tmp_path_factory.mktemp("home")) as running:
        yield running


async def restored(three: Fleet) -> Survey:
    async def held() -> list[bool]:
        return [bool(hold_of(cluster)) for cluster in await three.api.items(CLUSTERS)]

    await three.stack.restore()
    for name in NAMES:  # as `federate restore` does
        await three.api.patch(CLUSTERS, name, {"status": {"syncSequence": -1}}, subresource="status")
    await wait_for(held, [True] * len(NAMES))
    return await survey(three.stack.api, {name: member.client for name, member in three.members.items()})


async def deploy_in_stages(three: Fleet, name: str, pod: dict | None = None) -> None:
    await three.api.put(staged(name, stage("canary", "west"), stage("production", "east", "north", approval="Manual")))
    await asyncio.sleep(1)
    await three.api.put(workload("Deployment", name, pod, replicas=3))
    await three.wait_images(name, "east:v1", "north:v1", "west:v1")


async def approve(three: Fleet, name: str) -> None:
    rollout = await three.wait_phase(f"deployment.apps-{name}", "AwaitingApproval")
    await three.api.annotate(DEPLOYMENTS, name, APPROVE, rollout["message"].rpartition("=")[2])


async def pod_ids(three: Fleet, *apps: str) -> set[str]:
    return {pod["metadata"]["uid"] for app in apps for _, pod in await three.pods(app)}


async def test_adoption_continues_rollouts_and_overwriting_starts_one(three: Fleet) -> None:
    await three.api.put(workload("StatefulSet", "db", replicas=3))
    for name in ("known", "later"):
        await deploy_in_stages(three, name)
    await three.set_image(DEPLOYMENTS, "known", "v2")
    await three.wait_phase("deployment.apps-known", "AwaitingApproval")
    await three.stack.back_up()
    await three.set_image(DEPLOYMENTS, "later", "v2")
    await three.set_image(STATEFUL_SETS, "db", "bad")
    await three.wait_phase("deployment.apps-later", "AwaitingApproval")
    await three.wait_images("db", "west:bad", ready=False)
    pods = await pod_ids(three, "db", "known", "later")

    surveyed = await restored(three)
    assert {difference.ref.name for difference in surveyed.differences()} == {"db", "later"}
    with pytest.raises(Contradiction) as contradiction:
        await adopt(three.stack.api, surveyed, prefer=["statefulset/db=west"])
    assert [ref.name for ref in contradiction.value.refs] == ["later"]
    await adopt(three.stack.api, surveyed, prefer=["west"])
    await asyncio.sleep(CALM)
    assert await pod_ids(three, "db", "known", "later") == pods
    assert (await three.rollout("statefulset.apps-db"))["phase"] == "Progressing"
    await three.wait_phase("deployment.apps-known", "AwaitingApproval")

    await approve(three, "later")
    await three.wait_images("later", "east:v2", "north:v2", "west:v2")
    await overwrite(three.stack.api, await restored(three))
    await three.wait_phase("deployment.apps-later", "AwaitingApproval")
    await asyncio.sleep(CALM)
    assert await three.images("later") == ["east:v2", "north:v2", "west:v1"]
    await approve(three, "later")
    await three.wait_images("later", "east:v1", "north:v1", "west:v1")


async def test_lost_templates_and_secrets_start_from_each_members_revision(three: Fleet) -> None:
    async def words() -> list[str]:
        secrets = [await three.members[name].get(SECRETS, "word") for name in NAMES]
        return [base64.b64decode(secret["data"]["word"]).decode() for secret in secrets]

    policy = staged("lost", stage("canary", "west"), stage("production", "east", "north", approval="Manual"))
    await three.api.put(policy)
    await three.stack.back_up()
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "word"}}
    await three.api.put({**secret, "stringData": {"word": "old"}})
    await deploy_in_stages(three, "lost", {"volumes": [{"name": "word", "secret": {"secretName": "word"}}]})
    await three.api.put({**secret, "stringData": {"word": "new"}})
    await three.set_image(DEPLOYMENTS, "lost", "v2")
    await three.wait_phase("deployment.apps-lost", "AwaitingApproval")
    await three.wait_images("lost", "east:v1", "north:v1", "west:v2", ready=None)
    pods = await pod_ids(three, "lost")

    await adopt(three.stack.api, await restored(three), prefer=["west"])
    await asyncio.sleep(CALM)
    assert (await words(), await pod_ids(three, "lost")) == (["old", "old", "new"], pods)
    await approve(three, "lost")
    await three.wait_images("lost", "east:v2", "north:v2", "west:v2")
    assert await words() == ["new"] * 3


async def test_a_recovery_begins_when_the_agent_has_stopped_writing(three: Fleet) -> None:
    await three.stack.back_up()
    await three.api.put(workload("Deployment", "newer", replicas=3))
    await asyncio.sleep(CALM)
    await three.stack.restore()
    surveyed = await survey(three.stack.api, {name: member.client for name, member in three.members.items()})
    assert hold_of(await three.api.get(CLUSTERS, "east"))
    await overwrite(three.stack.api, surveyed, prune=True)
    await asyncio.sleep(CALM)
    assert await three.images("newer") == []
    assert not any(map(hold_of, await three.api.items(CLUSTERS)))
