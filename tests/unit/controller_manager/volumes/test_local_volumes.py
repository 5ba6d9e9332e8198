"""The class `local`, with the real controllers and fake kubelets."""

import asyncio
from collections.abc import Sequence
from unittest import mock

import pytest

from cluster.api import resources
from cluster.api.resources import CONFIG_MAPS
from cluster.api.storage import annotations
from cluster.api.storage.classes import LOCAL_PROVISIONER, STORAGE_CLASSES, local_class
from cluster.api.storage.local_volumes import Backing
from cluster.client.metrics import exposition
from cluster.controller_manager.volumes.local_capacity import CAPACITIES, MIB, published_capacity
from cluster.controller_manager.volumes.local_class import DRIVERS
from cluster.controller_manager.volumes.local_expectation import expected_snapshots
from cluster.controller_manager.volumes.local_volumes import DiskCapacity, NodeDisks
from cluster.controller_manager.volumes.protection import CLAIMS, VOLUMES
from cluster.data.applications.contents import lost_patch
from cluster.data.applications.conversion import REPLACED_CLASS
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ServiceUnavailable
from tests.fakes import virtual_time
from tests.fakes.controller_world import managed, settle
from tests.fakes.memory_api import Faults, MemoryApi
from tests.unit.controller_manager.volumes.binding import events
from tests.unit.controller_manager.volumes.local_claims import add_node, ask, claim, select, volume_of

ANY_NODE = {"key": "kubernetes.io/hostname", "operator": "Exists"}
CONTROLLERS = (
    "persistentvolume-binder-controller,local-volume-controller,persistentvolumeclaim-protection-controller,"
    "persistentvolume-protection-controller"
)


async def story(api: MemoryApi) -> None:
    """Provision two claims, then delete one and expand the other."""
    await add_node(api, "n1")
    await add_node(api, "n2")
    for name, node in (("one", "n1"), ("gone", "n2")):
        await ask(api, name, node)
    await settle(api)
    await api.delete(CLAIMS, "default", "gone")
    await api.patch(CLAIMS, "default", "one", {"spec": {"resources": {"requests": {"storage": "2Gi"}}}})
    await settle(api)


def capacities(api, storage_class):
    return [each for each in api.list(CAPACITIES) if each["storageClassName"] == storage_class]


def run_story(lives: Sequence[Faults]) -> tuple[Object, int]:
    """Run the scenario. Return the final state and the first controller instance's write count."""

    async def play() -> tuple[Object, int]:
        api = MemoryApi()
        wrote: list[list[str]] = []

        async def live() -> None:
            for faults in lives:
                async with managed(api, CONTROLLERS, faults) as client:
                    wrote.append(client.writes)
                    await client.dead.wait()

        living = asyncio.ensure_future(live())
        await story(api)
        assert not living.done(), living.exception()
        living.cancel()
        await asyncio.gather(living, return_exceptions=True)
        names = {f"pvc-{c['metadata']['uid']}": c["metadata"]["name"] for c in api.list(CLAIMS)}
        end = {
            "claims": {
                c["metadata"]["name"]: (names[c["spec"]["volumeName"]], c["status"]["phase"], c["status"]["capacity"])
                for c in api.list(CLAIMS)
            },
            "volumes": {
                names[v["metadata"]["name"]]: (v["status"]["phase"], v["spec"]["capacity"], v["spec"]["nodeAffinity"])
                for v in api.list(VOLUMES)
            },
            "disks": {node: {names[v]: size for v, size in kept.items()} for node, kept in api.disks.volumes.items()},
            "rest": sorted(o["metadata"]["name"] for kind in (STORAGE_CLASSES, DRIVERS) for o in api.list(kind)),
            "lost": "ClaimLost" in events(api),
        }
        return end, len(wrote[0])

    return virtual_time.run(play())


@pytest.mark.timeout(300)
def test_final_state_is_the_same_after_a_crash_at_any_write() -> None:
    expected, writes = run_story([Faults()])
    assert expected["disks"] == {"n1": {"one": 2 * 2**30}, "n2": {}}
    assert expected["claims"]["one"] == ("one", "Bound", {"storage": "2Gi"})
    assert expected["volumes"].keys() == {"one"}
    assert not expected["lost"]
    for dies_after in range(1, writes + 1):
        outcome, _ = run_story([Faults(dies_after=dies_after), Faults()])
        assert outcome == expected, f"after write {dies_after}"


def test_volume_is_created_on_the_selected_node() -> None:
    async def play() -> None:
        api = MemoryApi()
        await add_node(api, "n1")
        async with managed(api, CONTROLLERS):
            await settle(api)
            await ask(api, "data", "n1")
            await settle(api)
        volume = volume_of(api, "data")
        [term] = volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"]
        assert term["matchExpressions"][0]["values"] == ["host-n1"], "the label, not the Node's name"
        assert volume["spec"]["local"]["path"].endswith(volume["metadata"]["name"])
        [reported] = capacities(api, "local")
        assert reported["capacity"] == "99Gi"
        assert reported["nodeTopology"] == {"matchLabels": {"kubernetes.io/hostname": "host-n1"}}

    virtual_time.run(play())


@pytest.mark.parametrize(
    ("has_quotas", "said", "limit"),
    [
        (True, "Successfully provisioned volume {}", "enforced"),
        (False, "Successfully provisioned volume {}: a directory on host-n1, which may grow beyond 1Gi", "none"),
    ],
)
def test_event_reports_whether_the_size_is_enforced(has_quotas: bool, said: str, limit: str) -> None:
    async def play() -> None:
        api = MemoryApi()
        api.disks.has_quotas = has_quotas
        await add_node(api, "n1")
        async with managed(api, CONTROLLERS):
            await settle(api)
            await ask(api, "data", "n1")
            await settle(api)
        volume, reported = volume_of(api, "data")["metadata"], events(api)["ProvisioningSucceeded"]
        assert reported.removesuffix(" because the disk has no project quotas") == said.format(volume["name"])
        assert volume["annotations"]["hanse.io/size-limit"] == limit

    virtual_time.run(play())


def test_full_node_triggers_rescheduling() -> None:
    async def play() -> None:
        api = MemoryApi()
        await add_node(api, "n1")
        async with managed(api, CONTROLLERS):
            await settle(api)
            await ask(api, "data", "n1", "500Gi")
            await settle(api)
            assert annotations.SELECTED_NODE not in claim(api, "data")["metadata"]["annotations"]
            await select(api, "data", "lost")
            await settle(api)
            assert annotations.SELECTED_NODE not in claim(api, "data")["metadata"]["annotations"]
        assert api.list(VOLUMES) == []
        assert "ProvisioningFailed" in events(api)

    virtual_time.run(play())


@pytest.mark.parametrize("mode", ["Filesystem", "Block"])
def test_image_backed_class_creates_images(mode: str) -> None:
    async def play() -> None:
        api = MemoryApi()
        await add_node(api, "n1")
        async with managed(api, CONTROLLERS):
            await settle(api)
            storage_class = api.get(STORAGE_CLASSES, "", "local")
            exact = {**storage_class, "metadata": {"name": "exact"}, "parameters": {"backing": "image"}}
            await api.create(STORAGE_CLASSES, exact)
            await ask(api, "data", "n1", storageClassName="exact", volumeMode=mode)
            await settle(api)
            volume = volume_of(api, "data")
            assert volume["spec"]["volumeMode"] == mode
            assert volume["spec"]["local"]["path"].endswith(f"{volume['metadata']['name']}/disk.img")
            await api.patch(CLAIMS, "default", "data", {"spec": {"resources": {"requests": {"storage": "2Gi"}}}})
            await settle(api)
        assert claim(api, "data")["status"]["capacity"] == {"storage": "2Gi"}
        assert api.disks.images == {volume["metadata"]["name"]}

    virtual_time.run(play())


@pytest.mark.parametrize(
    ("spec", "why"),
    [
        ({"volumeMode": "Block"}, "volumeMode Block needs a class with backing: image"),
        ({"selector": {"matchLabels": {"a": "b"}}}, "Selector is not supported"),
    ],
)
def test_unsupported_claims_are_rejected_with_a_reason(spec: Object, why: str) -> None:
    async def play() -> None:
        api = MemoryApi()
        await add_node(api, "n1")
        async with managed(api, CONTROLLERS):
            await settle(api)
            await ask(api, "data", "n1", **spec)
            await settle(api)
        assert api.list(VOLUMES) == []
        assert why in events(api)["ProvisioningFailed"]

    virtual_time.run(play())


@pytest.mark.parametrize("mode", ["ReadWriteMany", "ReadOnlyMany"])
def test_a_claim_for_many_nodes_gets_a_volume_on_one(mode: str) -> None:
    async def play() -> None:
        api = MemoryApi()
        await add_node(api, "n1")
        async with managed(api, CONTROLLERS):
            await settle(api)
            await ask(api, "data", "n1", accessModes=[mode])
            await settle(api)
        assert claim(api, "data")["status"]["accessModes"] == [mode]
        assert "all Pods that use the claim will run on host-n1" in events(api)["SharedOnOneNode"]

    virtual_time.run(play())


def test_a_converted_claim_keeps_the_reclaim_policy_of_the_class_that_it_names() -> None:
    async def play() -> None:
        api = MemoryApi()
        await add_node(api, "n1")
        async with managed(api, CONTROLLERS):
            await api.create(STORAGE_CLASSES, {**local_class("kept"), "reclaimPolicy": "Retain"})
            await settle(api)
            await ask(api, "data", "")
            marks = {REPLACED_CLASS: "kept", annotations.SELECTED_NODE: "n1"}
            await api.patch(CLAIMS, "default", "data", {"metadata": {"annotations": marks}})
            await settle(api)
        assert [volume["spec"]["persistentVolumeReclaimPolicy"] for volume in api.list(VOLUMES)] == ["Retain"]

    virtual_time.run(play())


def test_hollow_node_provisions_without_a_kubelet() -> None:
    async def play() -> None:
        api = MemoryApi()
        await add_node(api, "n1", port=0)
        async with managed(api, CONTROLLERS):
            await settle(api)
            [reported] = capacities(api, "local")
            assert reported["capacity"] == "90Gi"
            await ask(api, "data", "n1")
            await settle(api)
            assert claim(api, "data")["status"]["phase"] == "Bound"
            await api.delete(CLAIMS, "default", "data")
            await settle(api)
        assert api.list(VOLUMES) == []
        assert api.disks.volumes == {}

    virtual_time.run(play())


def test_data_on_a_removed_node_is_kept_until_the_claim_is_deleted() -> None:
    async def play() -> None:
        api = MemoryApi()
        await add_node(api, "n1")
        async with managed(api, CONTROLLERS):
            await settle(api)
            await ask(api, "data", "n1")
            await settle(api)
            await api.delete(resources.NODES, "", "n1")
            await asyncio.sleep(10)
            assert claim(api, "data")["status"]["phase"] == "Bound"
            assert "kubectl delete pvc data -n default" in events(api)["NodeOfVolumeGone"]
            assert "provision backup restore-lost kubernetes`" in events(api)["NodeOfVolumeGone"]
            await api.delete(CLAIMS, "default", "data")
            await settle(api)
        assert api.list(VOLUMES) == []
        assert "the volume's directory was not deleted: /var/lib/hanse/volumes/pvc-" in events(api)["VolumeLeft"]

    virtual_time.run(play())


def test_unresponsive_node_does_not_block_others() -> None:
    async def play() -> None:
        api = MemoryApi()
        await add_node(api, "n1")
        await add_node(api, "n2")
        async with managed(api, CONTROLLERS):
            await settle(api)
            for number in range(12):
                await ask(api, f"here-{number}", "n1")
            await ask(api, "there", "n2")
            await settle(api)
            api.disks.silent.add("n1")
            for obj in api.list(CLAIMS):
                await api.delete(CLAIMS, "default", obj["metadata"]["name"])
            await asyncio.sleep(60)
            assert api.disks.volumes["n2"] == {}
            assert len(api.list(VOLUMES)) == 12
            api.disks.silent.clear()
            await settle(api)
        assert api.list(VOLUMES) == []
        assert api.disks.volumes["n1"] == {}

    virtual_time.run(play())


def test_each_kubelet_learns_what_to_expect_and_the_controller_deletes_nothing() -> None:
    async def play() -> None:
        api = MemoryApi()
        await add_node(api, "n1")
        await add_node(api, "n2")
        async with managed(api, CONTROLLERS):
            await settle(api)
            await ask(api, "data", "n1")
            await settle(api)
            name = claim(api, "data")["spec"]["volumeName"]
            assert api.disks.expected["n1"] == {name: {"expect": "needed", "claim": "default/data", "points": 86400}}

            api.disks.volumes["n2"] = swapped = {
                name: 2**30,
                "pvc-unknown": 2**30,
                "pvc-adopted": 2**30,
                "snap-unknown": 1,
            }
            spec = {**volume_of(api, "data")["spec"], "claimRef": None}
            spec["nodeAffinity"] = {"required": {"nodeSelectorTerms": [{"matchExpressions": [ANY_NODE]}]}}
            spec["local"] = {"path": "/var/lib/hanse/volumes/pvc-adopted/subvolume"}
            await api.create(VOLUMES, {"metadata": {"name": "by-hand"}, "spec": spec})
            await asyncio.sleep(600)
            assert len(swapped) == 4
            assert api.disks.expected["n2"] == {
                name: {"expect": "elsewhere", "host": "host-n1"},
                "pvc-adopted": {"expect": "optional"},
            }

            await api.patch(CLAIMS, "default", "data", lost_patch(claim(api, "data"), "its disk is lost"))
            await asyncio.sleep(5)
            assert api.disks.expected["n1"][name]["expect"] == "optional"

            api.disks.expected.clear()
            await api.delete(resources.NODES, "", "n1")
            await asyncio.sleep(5)
            await add_node(api, "n1")
            await asyncio.sleep(5)
            assert name in api.disks.expected["n1"], "a Node that registers again has the same volumes"

    virtual_time.run(play())


def test_a_snapshot_is_expected_from_its_content_or_its_handle() -> None:
    taking = {"metadata": {"name": "snapcontent-1"}, "spec": {"source": {}}}
    imported = {"metadata": {"name": "old"}, "spec": {"source": {"snapshotHandle": "n1/snap-2/disk.img"}}}

    assert expected_snapshots([taking, imported], ["snap-1", "snap-2", "snap-3"]).keys() == {"snap-1", "snap-2"}


def test_user_changes_to_the_class_are_not_reverted() -> None:
    async def play() -> None:
        api = MemoryApi()
        own = {"metadata": {"name": "own", "annotations": {annotations.DEFAULT_CLASS: "true"}}}
        await api.create(STORAGE_CLASSES, {**own, "provisioner": "disks.example.com", "reclaimPolicy": "Delete"})
        async with managed(api, CONTROLLERS):
            await asyncio.sleep(10)
        storage_class = api.get(STORAGE_CLASSES, "", "local")
        assert storage_class is not None
        assert storage_class["metadata"]["annotations"][annotations.DEFAULT_CLASS] == "false", (
            "there was a default already"
        )
        instant = api.get(STORAGE_CLASSES, "", "instant")
        assert (instant["parameters"], "annotations" in instant["metadata"]) == ({"backing": "btrfs"}, False)
        await api.delete(STORAGE_CLASSES, "", "local")
        await api.delete(STORAGE_CLASSES, "", "instant")
        await api.delete(STORAGE_CLASSES, "", "replicated")
        await api.delete(DRIVERS, "", LOCAL_PROVISIONER)
        async with managed(api, CONTROLLERS):
            await asyncio.sleep(10)
        assert [c["metadata"]["name"] for c in api.list(STORAGE_CLASSES)] == ["own"]
        assert api.list(DRIVERS) == []

    virtual_time.run(play())


def test_an_upgraded_cluster_gets_only_the_class_replicated_and_only_once() -> None:
    async def play() -> None:
        api = MemoryApi()
        mark = {"metadata": {"name": "hanse-local-volumes", "namespace": "kube-system"}, "data": {"made": "earlier"}}
        await api.create(CONFIG_MAPS, mark)
        async with managed(api, CONTROLLERS):
            await asyncio.sleep(10)
        classes = {each["metadata"]["name"]: each["parameters"] for each in api.list(STORAGE_CLASSES)}
        assert classes == {"replicated": {"backing": "btrfs", "replicated": "true"}}
        await api.delete(STORAGE_CLASSES, "", "replicated")
        async with managed(api, CONTROLLERS):
            await asyncio.sleep(10)
        assert api.list(STORAGE_CLASSES) == []

    virtual_time.run(play())


@pytest.mark.parametrize("said", [b"line of a log\n", b"{}", b"[]"])
async def test_invalid_kubelet_response_raises_an_api_error(said: bytes) -> None:
    client = mock.Mock(request=mock.AsyncMock(return_value=said))

    with pytest.raises(ServiceUnavailable):
        await NodeDisks(client).disk_capacity("n1")


def test_overcommitted_disk_reports_zero_capacity() -> None:
    """The API rejects a negative capacity, which would leave the scheduler with the stale value."""

    async def play() -> None:
        api = MemoryApi()
        await add_node(api, "n1")
        api.disks.free = -(2**30)
        async with managed(api, CONTROLLERS):
            await settle(api)
        assert [reported["capacity"] for reported in capacities(api, "local")] == ["0"]

    virtual_time.run(play())


@pytest.mark.parametrize("backing", list(Backing))
@pytest.mark.parametrize(("available", "published"), [(-5, 0), (0, 0), (64, 64), (2579, 2579), (13000, 12900)])
def test_last_hundredth_of_a_disk_is_published(backing: Backing, available: int, published: int) -> None:
    """The scheduler and a standby do not ask the kubelet of a node that publishes no room. The sizes are in MiB."""
    room = available * MIB + 4096
    disk = DiskCapacity(258000 * MIB, room, {}, available_for_btrfs=room, available_for_images=room)

    assert published_capacity(disk, backing) == published * MIB


def test_expanded_claim_reports_its_allocated_resources() -> None:
    async def play() -> Object:
        api = MemoryApi()
        await add_node(api, "n1")
        async with managed(api, "persistentvolume-binder-controller,local-volume-controller"):
            await ask(api, "data", "n1")
            await settle(api)
            small = claim(api, "data")
            await api.update(
                CLAIMS, {**small, "spec": {**small["spec"], "resources": {"requests": {"storage": "2Gi"}}}}
            )
            await settle(api)
        return claim(api, "data")

    status = virtual_time.run(play())["status"]
    assert status["allocatedResources"] == status["capacity"] == {"storage": "2Gi"}
    assert not {"allocatedResourceStatuses", "conditions"} & status.keys()


def test_expansion_creates_no_volume_on_a_reinstalled_node() -> None:
    async def play() -> None:
        api = MemoryApi()
        await add_node(api, "n1")
        async with managed(api, CONTROLLERS):
            await ask(api, "data", "n1")
            await settle(api)
            api.disks.volumes["n1"].clear()
            await api.patch(CLAIMS, "default", "data", {"spec": {"resources": {"requests": {"storage": "2Gi"}}}})
            await asyncio.sleep(10)
        assert api.disks.volumes["n1"] == {}
        assert "does not exist" in events(api)["VolumeResizeFailed"]

    virtual_time.run(play())


def test_claim_says_what_it_waits_for_and_which_class_fields_apply() -> None:
    async def play() -> None:
        api = MemoryApi()
        await add_node(api, "n1")
        fields = {"parameters": {"backing": "image", "fsType": "xfs"}, "mountOptions": ["noatime"]}
        late = {"provisioner": LOCAL_PROVISIONER, "volumeBindingMode": "WaitForFirstConsumer"}
        await api.create(STORAGE_CLASSES, {"metadata": {"name": "image"}, **late, **fields})
        async with managed(api, CONTROLLERS):
            await ask(api, "data", "n1", storageClassName="image")
            await settle(api)
            assert volume_of(api, "data")["spec"]["mountOptions"] == ["noatime"]
            assert "no effect: fsType" in events(api)["IgnoredParameters"]
            api.disks.used.add(volume_of(api, "data")["metadata"]["name"])
            api.disks.resizes_online = False
            source = {"kind": "PersistentVolumeClaim", "name": "data"}
            await ask(api, "clone", "n1", "2Gi", storageClassName="image", dataSource=source)
            await api.patch(CLAIMS, "default", "data", {"spec": {"resources": {"requests": {"storage": "2Gi"}}}})
            await asyncio.sleep(60)
            status = claim(api, "data")["status"]
            assert status["allocatedResourceStatuses"] == {"storage": "NodeResizePending"}
            assert [condition["type"] for condition in status["conditions"]] == ["FileSystemResizePending"]
            assert "when you delete all its Pods" in events(api)["FileSystemResizeRequired"]
            assert "the copy starts when it ends" in events(api)["WaitingForSource"]
            assert not {"ProvisioningFailed", "VolumeResizeFailed"} & events(api).keys()
            api.disks.used.clear()
            await settle(api)
        assert claim(api, "data")["status"]["capacity"] == claim(api, "clone")["status"]["capacity"]
        assert (
            'volume_operation_total_seconds_count{plugin_name="local.hanse.io",operation_name="provision"}'
            in exposition()
        )

    virtual_time.run(play())
