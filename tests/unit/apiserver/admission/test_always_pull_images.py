"""AlwaysPullImages."""

import pytest

from cluster.machinery.objects import copy_object
from cluster.machinery.status_errors import Forbidden
from tests.unit.apiserver.admission.chain_requests import admit, chain, pod, request, world

PLUGIN = "AlwaysPullImages"


def container(name, image):
    return {"name": name, "image": image, "imagePullPolicy": "Never"}


async def test_containers_and_image_volumes_are_pulled_except_those_of_the_release():
    containers = [container("a", "r.test/a"), container("b", "hanse.local/web:1")]
    volumes = [{"name": "v", "image": {"reference": "r.test/v", "pullPolicy": "Never"}}]
    obj = pod(containers=containers, initContainers=[container("i", "r.test/i")], volumes=volumes)

    spec = (await admit(world(), request(obj), PLUGIN)).obj["spec"]

    assert [c["imagePullPolicy"] for c in spec["initContainers"] + spec["containers"]] == ["Always", "Always", "Never"]
    assert spec["volumes"][0]["image"]["pullPolicy"] == "Always"


async def test_pod_that_is_older_than_the_plugin_can_be_updated_and_debugged():
    old = pod(containers=[container("a", "r.test/a")])
    updated = (await admit(world(), request(old, "UPDATE", old=old), PLUGIN)).obj
    assert updated["spec"]["containers"] == old["spec"]["containers"]

    debugged = copy_object(old)
    debugged["spec"]["ephemeralContainers"] = [container("e", "r.test/e")]
    update = request(debugged, "UPDATE", old=old, subresource="ephemeralcontainers")
    await chain(world(), PLUGIN).mutate(update)

    assert update.obj["spec"]["containers"] == old["spec"]["containers"]
    assert update.obj["spec"]["ephemeralContainers"][0]["imagePullPolicy"] == "Always"


async def test_policy_that_a_later_mutation_changed_is_rejected():
    admission, create = chain(world(), PLUGIN), request(pod())
    await admission.mutate(create)
    create.obj["spec"]["containers"][0]["imagePullPolicy"] = "Never"

    with pytest.raises(Forbidden, match=r'spec.containers\[0\].imagePullPolicy: Unsupported value: "Never"'):
        await admission.validate(create)
