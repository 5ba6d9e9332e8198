"""Deletions in a lone cluster in virtual time, with the real control plane and the kubelets' code for volumes."""

import asyncio
import copy
from unittest import mock

import pytest

from cluster.api.resources import NAMESPACES, NODES, SECRETS
from cluster.api.storage.local_volumes import HAS_KEPT_FILES
from cluster.data.applications.changes.claims import VOLUMES
from cluster.data.deletions import records, selection, undo
from cluster.data.deletions.records import KEEP
from cluster.data.deletions.selection import Amount
from cluster.data.errors import BackupError
from cluster.data.kinds import CLAIMS, DRILL
from cluster.machinery.objects import annotations_of
from cluster.machinery.status_errors import ApiError, Forbidden, ServiceUnavailable
from tests.outages.applications import pod_spec
from tests.outages.deletions import (
    CLAIM,
    MISTAKES,
    Release,
    delete_namespace,
    draw,
    has_problem,
    in_cluster,
    installed,
    run_history,
    until_gone,
)
from tests.seeds import seeds

pytestmark = pytest.mark.timeout(900)


@pytest.mark.parametrize("event", ["a minute", "nothing", "full disks"])
def test_each_mistake(event):
    run_history([(kind, name) for kind in ("Recreate", "StatefulSet") for name in MISTAKES], [event])


@pytest.mark.parametrize("seed", seeds(6))
def test_a_generated_history(seed):
    run_history(*draw(seed))


async def stored(cluster):
    return (await cluster.client.list(SECRETS, namespace=records.NAMESPACE))["items"]


async def keep_for(app, time):
    await app.patch(NAMESPACES.plural, app.namespace, {"metadata": {"annotations": {KEEP: time}}})


def test_what_has_taken_a_name_is_never_replaced():
    async def another_tenant(app):
        state = await app.state()
        await delete_namespace(app)
        await until_gone(app, "namespaces", app.namespace)
        await app.create_namespace()
        with pytest.raises(BackupError, match="its users would get the data"):
            await app.undo()
        assert not await app.get("secrets", "password")
        await app.undo(force=True)
        assert await app.state() == state

    async def reinstalled(app):
        state, file = await app.state(), await app.file()
        await MISTAKES["uninstall and claim"](app)
        await until_gone(app, CLAIMS.plural, app.claim)
        [first] = await app.deletions()
        await app.helm_install()
        assert not (await app.file()).exists(), "a new claim starts empty"
        await app.write()
        with pytest.raises(BackupError, match="was installed again"):
            await app.undo()
        await app.helm_uninstall()
        with pytest.raises(BackupError, match="claim data-app-0 was created again"):
            await app.undo(first.name)
        [note] = (await app.undo(first.name, overwrite=True)).notes
        assert (await app.state(), await app.file()) == (state, file)
        assert (await app.file(note.split()[-1])).read_bytes() == app.content

    async def play(cluster):
        apps = await asyncio.gather(installed(cluster, "one"), installed(cluster, "two", "StatefulSet"))
        await asyncio.gather(another_tenant(apps[0]), reinstalled(apps[1]))

    in_cluster(play)


def test_files_last_until_the_time_after_their_last_pod_or_a_purge():
    async def expiring(app):
        file = await app.file()
        await keep_for(app, "3m")
        await app.delete(CLAIMS.plural, app.claim)
        await asyncio.sleep(300)
        await app.delete_pods()
        await asyncio.sleep(150)
        assert file.exists()
        await asyncio.sleep(150)
        assert not (file.exists())
        assert not (await app.deletions())

    async def purged(app):
        file = await app.file()
        await app.helm_uninstall()
        await asyncio.sleep(60)
        assert await undo.purge(app.cluster.client, *await app.deletions()) == []
        assert not (file.exists())
        assert not (await app.deletions())

    async def not_kept(app, metadata):
        file = await app.file()
        await app.patch(NAMESPACES.plural, app.namespace, {"metadata": metadata})
        await delete_namespace(app)
        await asyncio.sleep(60)
        assert not (file.exists())
        assert not (await app.deletions())

    async def ephemeral(app):
        volumes = [{"name": "scratch", "ephemeral": {"volumeClaimTemplate": {"spec": CLAIM}}}]
        await app.create("pods", "once", spec=pod_spec(volumes=volumes))
        await asyncio.sleep(30)
        directory = (await app.file("once-scratch")).parent
        await app.delete("pods", "once")
        await asyncio.sleep(60)
        assert not (directory.exists())
        assert not (await app.deletions())

    async def play(cluster):
        apps = await asyncio.gather(*(installed(cluster, f"app-{number}") for number in range(5)))
        off, drill = {"annotations": {KEEP: "0"}}, {"labels": {DRILL: apps[3].namespace}}
        await asyncio.gather(
            expiring(apps[0]), purged(apps[1]), not_kept(apps[2], off), not_kept(apps[3], drill), ephemeral(apps[4])
        )
        assert await stored(cluster) == []
        with pytest.raises(Forbidden, match="must be 0 or a duration"):
            await keep_for(apps[0], "soon")
        with pytest.raises(Forbidden, match="deletions that can be undone"):
            await cluster.client.delete(NAMESPACES, records.NAMESPACE)

    in_cluster(play)


def test_a_deletion_is_undone_while_its_node_is_down():
    async def play(cluster):
        for is_down_first in (True, False):
            app = await installed(cluster, f"down-{is_down_first}".lower())
            state, node = await app.state(), (await app.pods())[0]["spec"]["nodeName"]
            await app.scale(0)
            await asyncio.sleep(20)
            if is_down_first:
                cluster.stop(node)
                await asyncio.sleep(70)
            await app.helm_uninstall()
            await asyncio.sleep(20)
            if not is_down_first:
                cluster.stop(node)
                await asyncio.sleep(70)
            await app.undo()
            cluster.boot(node)
            await app.scale(1)
            await app.wait_whole()
            assert await app.state() == state
            assert not cluster.disks.running[node].local_volumes._kept.sizes()

    in_cluster(play)


def test_an_undo_that_fails_at_any_write_can_be_repeated():
    async def play(cluster):
        app = await installed(cluster, "shop")
        state, finished, limit = await app.state(), False, 0
        while not finished:
            await delete_namespace(app)
            await until_gone(app, "namespaces", app.namespace)
            await asyncio.sleep(5)
            writes = iter(range(limit := limit + 1))

            async def request(method, path, writes=writes, **options):
                if method != "GET" and next(writes, None) is None:
                    raise ServiceUnavailable("the connection was lost")
                return await cluster.client.request(method, path, **options)

            (failing := copy.copy(cluster.client)).request = request
            try:
                finished = bool(await undo.undo(failing, *await app.deletions(), cluster.note))
            except (ApiError, BackupError):
                await asyncio.sleep(10)
                for _ in await app.deletions():
                    await app.undo()
            await app.wait_whole()
            assert await app.state() == state, f"after {limit} writes"
        assert limit > 10

    in_cluster(play)


def test_a_restore_of_etcd_deletes_no_files_that_were_used_again():
    async def play(cluster):
        app = await installed(cluster, "shop")
        file = await app.file()
        await keep_for(app, "3m")
        await app.helm_uninstall()
        await asyncio.sleep(30)
        snapshot = await stored(cluster)
        await app.undo()
        await app.wait_whole()
        # The API returns to the time between the deletion and the undo.
        await keep_for(app, "0")
        await cluster.client.patch(VOLUMES, file.parent.name, {"spec": {"persistentVolumeReclaimPolicy": "Retain"}})
        await app.helm_uninstall()
        await until_gone(app, CLAIMS.plural, app.claim)
        await cluster.client.delete(VOLUMES, file.parent.name)
        for secret in snapshot:
            metadata = {key: secret["metadata"][key] for key in ("name", "namespace", "labels", "annotations")}
            await cluster.client.create(SECRETS, {**secret, "metadata": metadata})
        await asyncio.sleep(400)
        assert (await stored(cluster), file.read_bytes()) == ([], app.content)
        assert has_problem(cluster, "VolumeUnknown")

    in_cluster(play)


def test_test_runs_neither_fill_etcd_nor_push_out_a_real_deletion():
    async def churn(cluster, prefix):
        for number in range(30):
            run = Release(cluster, f"{prefix}-{number}", "Recreate", 1)
            await run.create_namespace()
            await run.create("configmaps", "settings")
            await delete_namespace(run)
        await asyncio.sleep(20)
        assert len(await stored(cluster)) <= 31

    async def marked_nodes(cluster):
        return sum(HAS_KEPT_FILES in annotations_of(node) for node in (await cluster.client.list(NODES))["items"])

    def established():
        return mock.patch("cluster.apiserver.admission.kept_deletions._ESTABLISHED", records.dt.timedelta())

    async def play(cluster):
        app = await installed(cluster, "shop")
        with established():
            await delete_namespace(app)
        await churn(cluster, "run")
        assert await marked_nodes(cluster) == 1
        assert (await app.undo()).notes == []
        assert not [each for each in cluster.problems if each.reason == "DeletionEndedEarly"]
        with established():
            await churn(cluster, "team")
        assert await marked_nodes(cluster) == 0
        [problem] = [each for each in cluster.problems if each.reason == "DeletionEndedEarly"]
        assert "namespace team-" in problem.message
        assert "team-29" in [each.namespace for each in await undo.list_deletions(cluster.client)]

    with mock.patch.object(selection, "CLUSTER_LIMIT", Amount(60, 2**30)):
        in_cluster(play)


def test_what_an_operator_has_created_comes_back_and_a_limit_is_reported():
    async def play(cluster):
        app = await installed(cluster, "shop")
        owner = {"apiVersion": "v1", "kind": "Service", "name": "app"}
        owner["uid"] = (await app.get("services", "app"))["metadata"]["uid"]
        await app.create("secrets", "generated", {"ownerReferences": [owner]}, stringData={"password": "secret"})
        await app.helm_uninstall()
        await until_gone(app, "secrets", "generated")
        await app.undo()
        [reference] = (await app.get("secrets", "generated"))["metadata"]["ownerReferences"]
        assert reference["uid"] == (await app.get("services", "app"))["metadata"]["uid"]

        await asyncio.sleep(10)
        with mock.patch("cluster.apiserver.admission.kept_deletions.NAMESPACE_LIMIT", Amount(1, 2**30)):
            await delete_namespace(app)
            await until_gone(app, "namespaces", app.namespace)
        assert (await app.undo()).notes == ["some objects were too large or too many to be kept"]
        assert (await app.file()).read_bytes() == app.content

    in_cluster(play)
