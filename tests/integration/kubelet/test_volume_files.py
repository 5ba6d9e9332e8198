"""The files of emptyDir, ConfigMap, Secret, downward API and projected volumes, as containers see them."""

from cluster.api import resources
from tests.integration.kubelet.node import is_running
from tests.waiting import until_equal

CONFIG_MAP = {"metadata": {"name": "app"}, "data": {"conf": "first", "replaced": "old"}}
SOURCES = {
    "config": {"configMap": {"name": "app"}},
    "secret": {"secret": {"secretName": "app"}},
    "downward": {"downwardAPI": {"items": [{"path": "notes", "fieldRef": {"fieldPath": "metadata.annotations"}}]}},
    "projected": {"projected": {"sources": [{"configMap": {"name": "app"}}]}},
    "disk": {"emptyDir": {}},
    "memory": {"emptyDir": {"medium": "Memory"}},
}


async def start(node, mounts, **spec):
    await node.client.create(resources.CONFIG_MAPS, CONFIG_MAP, namespace=node.namespace)
    secret = {"metadata": {"name": "app"}, "stringData": {"key": "private"}}
    await node.client.create(resources.SECRETS, secret, namespace=node.namespace)
    container = {"name": "main", "command": ["sleep", "1000"], "volumeMounts": mounts}
    volumes = [{"name": name, **source} for name, source in SOURCES.items()]
    await node.create("pod", {"volumes": volumes, "containers": [container], **spec}, annotations={"a": "\r\x01é"})
    await node.until("pod", is_running)


async def test_mounts_inside_read_only_volumes_survive_updates(node):
    outer = ("config", "secret", "downward", "projected")
    mounts = [
        *({"name": "secret", "mountPath": f"/{name}/nested/tls"} for name in outer),
        *({"name": name, "mountPath": f"/{name}/"} for name in outer),
        {"name": "disk", "mountPath": "/config/nested/tls/deeper"},
    ]
    await start(node, mounts)
    keys = [f"/{name}/nested/tls/key" for name in outer]
    assert await node.run("pod", ["cat", *keys]) == (0, "private" * 4)
    await node.client.patch(resources.CONFIG_MAPS, "app", {"data": {"conf": "2"}}, namespace=node.namespace)

    async def refreshed():
        await node.worker("pod").refresh_volumes()
        return await node.run("pod", ["cat", "/config/conf", "/projected/conf"])

    await until_equal(refreshed, (0, "22"))
    assert await node.run("pod", ["cat", *keys]) == (0, "private" * 4)
    assert await node.run("pod", ["touch", "/config/nested/tls/deeper/file"]) == (0, "")


async def test_sub_path_replaces_a_file_of_a_config_map(node):
    file = {"name": "secret", "mountPath": "/config/replaced", "subPath": "key"}
    await start(node, [{"name": "config", "mountPath": "/config"}, file])
    assert await node.run("pod", ["cat", "/config/replaced"]) == (0, "private")


async def test_modes_and_groups_of_volumes(node):
    init = {
        "name": "init",
        "command": ["busybox", "chmod", "750", "/d"],
        "volumeMounts": [{"name": "disk", "mountPath": "/d"}],
    }
    mounts = [{"name": name, "mountPath": f"/{name}"} for name in SOURCES]
    await start(node, mounts, securityContext={"fsGroup": 2000}, initContainers=[init])
    _, listing = await node.run("pod", ["stat", "-c", "%a %g", *(f"/{name}" for name in SOURCES)])
    assert listing.splitlines() == [f"{mode} 2000" for mode in (2777, 3777, 3777, 3777, 750, 3777)]
    assert 'a="\\r\\x01é"' in (await node.run("pod", ["cat", "/downward/notes"]))[1]
