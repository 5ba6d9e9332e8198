"""A Pod for which room is made gets it from the real scheduler, although other Pods wait for room too."""

import pytest

from cluster.api.resources import DEPLOYMENTS, NODES, PODS
from cluster.client.kubeconfig import load_kubeconfig
from cluster.client.rest import ApiClient
from cluster.data.applications.scheduling.crowding import Crowding
from cluster.machinery.objects import is_ready, name_of
from tests.integration.scheduled_pods import cluster, pod
from tests.waiting import until


@pytest.mark.timeout(120)
async def test_a_further_replica_gives_its_room_to_the_database():
    async def ready():
        return [name_of(each) for each in (await client.list(PODS, namespace="default"))["items"] if is_ready(each)]

    async def is_full():
        return len(await ready()) == 2

    async def has_database():
        await relief.relieve(client)
        return "db" in await ready()

    with cluster() as plane:
        async with ApiClient(load_kubeconfig(plane.kubeconfig)) as client:
            whole_node = {"cpu": (await client.list(NODES))["items"][0]["status"]["allocatable"]["cpu"]}
            template = {**pod("web", requests=whole_node), "metadata": {"labels": {"app": "web"}}}
            spec = {"replicas": 3, "selector": {"matchLabels": {"app": "web"}}, "template": template}
            await client.create(DEPLOYMENTS, {"metadata": {"name": "web"}, "spec": spec}, namespace="default")
            await until(is_full, "the front end has both nodes")
            await client.create(PODS, pod("db", requests=whole_node), namespace="default")

            relief = Crowding("default")
            await until(has_database, "the database is ready", 90)
            assert len(await ready()) == 2
