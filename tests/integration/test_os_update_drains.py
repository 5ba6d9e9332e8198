"""What `provision os-update` leaves of a Node whose Pod a disruption budget does not let go."""

import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from cluster.api.resources import NAMESPACES, NODES, PODS, named
from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import ApiError
from cluster.maintenance.cordons import FOR_COMMAND, cordon_for
from cluster.maintenance.drain import Drain, evict
from cluster.testing import control_plane
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.membership.ownership import mark
from inventory.sources.nspawn import local_cluster
from provisioner.actions.os_update.host import HostUpdate, OsState, Results, UpdateOptions
from provisioner.actions.os_update.turn import FederationTurn, is_federation_member
from provisioner.errors import ProvisionError
from provisioner.execution.execute import SkippedError, Step
from provisioner.operations import drain
from tests.integration.apiserver.webhook_server import webhook_server
from tests.unit.provisioner.planning import planning_run
from tests.waiting import until

NODE, LABELS = "dev-1", {"app": "db"}


@pytest.fixture
async def client() -> AsyncIterator[ApiClient]:
    with control_plane() as running:
        async with ApiClient.from_kubeconfig(str(running.kubeconfig)) as client:
            yield client


def steps_for(client: ApiClient, *, is_only_node: bool) -> dict[str, Step]:
    run, turn = planning_run(local_cluster("dev", 1, "10.89.0.0/24", "/key")), FederationTurn(client, 300, print)
    state = OsState(reboot_due="libc6", is_only_node=is_only_node)
    update = HostUpdate(run, client, None, turn, Results(), run.spec.hosts[0], state)
    return {action.id: step for action, step in update.actions(UpdateOptions(True, 20, 0.1))}


async def test_the_only_node_keeps_its_pods_and_a_failed_drain_undoes_only_its_own_cordon(client: ApiClient) -> None:
    await client.create(NODES, {"metadata": {"name": NODE}})
    spec = {"nodeName": NODE, "containers": [{"name": "db", "image": "db"}]}
    await client.create(PODS, {"metadata": {"name": "db", "labels": LABELS}, "spec": spec}, namespace="default")
    await client.patch(PODS, "db", {"status": {"phase": "Running"}}, namespace="default", subresource="status")
    await client.create(PODS, {"metadata": {"name": "cache"}, "spec": spec}, namespace="default")
    budget = {"metadata": {"name": "db"}, "spec": {"minAvailable": 1, "selector": {"matchLabels": LABELS}}}
    await client.create(named("poddisruptionbudgets.policy"), budget, namespace="default")

    steps = steps_for(client, is_only_node=True)
    await steps[f"{NODE}/drain"].do()
    assert await steps[f"{NODE}/drain"].done()
    assert f"{NODE}/cordon" not in steps

    steps = steps_for(client, is_only_node=False)
    await cordon_for(client, NODE, FOR_COMMAND)
    with pytest.raises(ProvisionError, match="disruption budget") as failure:
        await steps[f"{NODE}/drain"].do()
    assert isinstance(failure.value, SkippedError), "the other hosts still get their updates"
    assert not await drain.is_cordoned(client, NODE)
    assert "deletionTimestamp" not in (await client.get(PODS, "cache", namespace="default"))["metadata"]

    await drain.cordon(client, NODE)
    with pytest.raises(ProvisionError, match="disruption budget"):
        await steps[f"{NODE}/drain"].do()
    assert await drain.is_cordoned(client, NODE)


async def test_an_operator_that_moves_its_pods_itself_is_asked_to(client: ApiClient, tmp_path: Path) -> None:
    spec = {"nodeName": NODE, "containers": [{"name": "broker", "image": "broker"}]}
    await client.create(PODS, {"metadata": {"name": "broker"}, "spec": spec}, namespace="default")
    async with webhook_server(tmp_path) as server:
        server.handlers["/"] = lambda _: {"allowed": False, "status": {"message": "the operator will restart it"}}
        rule = {"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods/eviction"]}
        hook = {"name": "evictions.hooks.test", "clientConfig": server.client("/"), "rules": [rule]}
        hook |= {"sideEffects": "NoneOnDryRun", "admissionReviewVersions": ["v1"]}
        hooks = named("validatingwebhookconfigurations.admissionregistration.k8s.io")
        await client.create(hooks, {"metadata": {"name": "evictions"}, "webhooks": [hook]})
        pod = await client.get(PODS, "broker", namespace="default")

        async def is_called() -> bool:
            with contextlib.suppress(ApiError):
                await evict(client, pod, dry_run=True)
            return bool(server.asked("/"))

        await until(is_called, "the webhook is in effect")
        work = Drain(client, NODE, seconds=300, job_seconds=0)

        assert "the operator will restart it" in await work.step()
        assert not server.asked("/")[-1]["dryRun"]
        await client.delete(PODS, "broker", namespace="default", options={"gracePeriodSeconds": 0})
        assert not await work.step()


async def test_a_member_is_recognized_by_the_mark_of_its_federation(client: ApiClient) -> None:
    assert not await is_federation_member(client)
    await client.create(NAMESPACES, {"metadata": {"name": SYSTEM_NAMESPACE, "annotations": {mark.ID: "1"}}})
    assert await is_federation_member(client)
