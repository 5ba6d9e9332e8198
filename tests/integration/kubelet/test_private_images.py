"""A Pod cannot use an image that another tenant pulled. With a real containerd and a registry that requires a login."""

import asyncio
import dataclasses
import subprocess
import uuid

import pytest

from cluster.api import resources
from cluster.client.kubeconfig import load_kubeconfig
from cluster.client.rest import ApiClient
from cluster.data.copies.pods.images import Pull, pull_images
from cluster.kubelet.configuration import KubeletSettings
from cluster.kubelet.images.manager import ImageError, ImagePuller
from cluster.kubelet.images.pull_secrets import Login
from cluster.kubelet.images.verification import CredentialSource
from cluster.kubelet.runtime.cri import CriRuntime
from cluster.machinery.objects import Key
from tests.fakes.oci_images import BUSYBOX, busybox_image, image_archive
from tests.fakes.private_registry import PASSWORD, USER, private_registry
from tests.integration.kubelet.containerd_host import SHELL_IMAGE
from tests.integration.kubelet.node import is_running, running_node, state
from tests.waiting import until


@pytest.fixture
async def registry():
    async with private_registry() as serving:
        yield serving


class Images:
    """The image manager of a kubelet."""

    def __init__(self, runtime, root):
        self.runtime, self.root = runtime, root
        self.restart()

    def restart(self, **settings):
        self.puller = ImagePuller(self.runtime, KubeletSettings(node_name="n", root_dir=str(self.root), **settings))

    async def use(self, image, *secrets, policy="IfNotPresent", provided=None):
        """Return `pulled`, `cached` or the reason for which a new Pod does not get the image."""
        reasons = []

        async def provider(_):
            return [provided] if provided else []

        container = {"image": image, "imagePullPolicy": policy}
        try:
            await self.puller.ensure(container, str(uuid.uuid4()), secrets, lambda *e: reasons.append(e[1]), provider)
        except ImageError as error:
            return error.reason
        return "pulled" if "Pulling" in reasons else "cached"

    def files(self):
        return sorted(path.parent.name for path in self.root.rglob("*.json"))


@pytest.fixture
async def images(host, tmp_path):
    async with CriRuntime(host.endpoint) as runtime:
        yield Images(runtime, tmp_path)


def unique_image():
    return image_archive("unused", {"id": uuid.uuid4().bytes})


async def test_pods_of_another_namespace_cannot_use_the_image(api, host, registry):
    archive = image_archive("unused", {"sleep": BUSYBOX.read_bytes()}, command=["/sleep", "1000"])
    by_digest, image = registry.push("team/app", archive, "1"), f"{registry.host}/team/app:1"
    for namespace in ("owner", "stranger"):
        await api.namespace(namespace)
    async with running_node(api, host, "owner") as node:
        await node.client.create(resources.SECRETS, registry.secret("owner"), namespace="owner")
        spec = {"containers": [{"name": "main", "image": image}], "imagePullSecrets": [{"name": "login"}]}
        await node.create("app", {**spec, "terminationGracePeriodSeconds": 0})
        await node.until("app", is_running)

    async with running_node(api, host, "stranger", node_name="owner") as node:
        mounting = {"name": "main", "volumeMounts": [{"name": "image", "mountPath": "/image"}]}
        volumes = [{"name": "image", "image": {"reference": image, "pullPolicy": "IfNotPresent"}}]
        specs = {
            "tag": {"containers": [{"name": "main", "image": image}]},
            "never": {"containers": [{"name": "main", "image": image, "imagePullPolicy": "Never"}]},
            "digest": {"containers": [{"name": "main", "image": by_digest}]},
            "volume": {"containers": [mounting], "volumes": volumes},
        }
        for name, spec in specs.items():
            await node.create(name, spec)
        for name in specs:
            await node.until_event(name, "ErrImageNeverPull" if name == "never" else "Failed", registry.host)
            assert "running" not in state(await node.get(name)), name
        assert is_running(await dataclasses.replace(node, namespace="owner").get("app"))


async def test_a_standby_pulls_images_without_running_them(api, host, registry):
    """The controller of replicated volumes does this with its own role, which admission checks too."""
    registry.push("team/app", unique_image(), "1")
    await api.namespace("standby")
    async with running_node(api, host, "standby") as node:
        await node.client.create(resources.SECRETS, registry.secret("standby"), namespace="standby")
        schedule, pull = Key("standby", "db"), Pull((f"{registry.host}/team/app:1", SHELL_IMAGE), ("login",), "absent")

        user = ("Impersonate-User", "system:serviceaccount:kube-system:volume-replica-controller")
        config = dataclasses.replace(load_kubeconfig(host.directory / "kubelet.conf"), impersonate=(user,))
        async with ApiClient(config) as client:
            refused = await pull_images(client, schedule, "standby", pull._replace(secrets=()))
            assert refused.startswith(f"cannot pull {registry.host}/team/app:1: ")
            assert await pull_images(client, schedule, "standby", pull) == ""

    async with CriRuntime(host.endpoint) as runtime:
        assert await runtime.image_status(pull.images[0]) is not None


async def test_every_name_of_a_private_image_needs_credentials(images, registry):
    by_digest, name = registry.push("team/app", unique_image(), "1", "2"), f"{registry.host}/team/app"
    assert await images.use(f"{name}:1", registry.secret()) == "pulled"
    assert await images.use(f"{name}:2", registry.secret()) == "pulled"
    image_id = (await images.runtime.image_status(by_digest)).id
    wrong = registry.secret("stranger", password="guess")

    for _ in ("before a restart", "after it"):
        for reference in (f"{name}:1", f"{name}:2", by_digest, by_digest.replace("@", ":9@")):
            assert await images.use(reference) == "ErrImagePull"
            assert await images.use(reference, wrong) == "ErrImagePull"
            assert await images.use(reference, wrong, policy="Never") == "ErrImageNeverPull"
            assert await images.use(reference, registry.secret(), policy="Never") == "cached"
        for reference in (image_id, image_id.removeprefix("sha256:"), image_id[7:19]):
            assert await images.use(reference, policy="Never") == "ErrImageNeverPull"
        images.restart()
    assert images.files() == ["pulled"]
    assert not any(PASSWORD in path.read_text() for path in images.root.rglob("*.json"))


async def test_copied_and_rotated_secrets_need_no_registry(images, registry):
    image = registry.push("team/app", unique_image())
    assert await images.use(image, registry.secret()) == "pulled"
    requests = registry.requests

    assert await images.use(image, registry.secret("copy")) == "cached"
    assert await images.use(image, registry.secret(password="rotated")) == "cached"
    assert await images.use(image, registry.secret("copy", password="rotated again")) == "cached"
    assert registry.requests == requests
    recreated = registry.secret(password="guess")
    recreated["metadata"]["uid"] = "another"
    assert await images.use(image, recreated) == "ErrImagePull"


async def test_public_images_and_logins_of_the_node_are_for_every_pod(images, registry):
    public, of_node, of_account = (registry.push(name, unique_image()) for name in ("public/a", "team/b", "team/c"))
    account = CredentialSource("ServiceAccount", "ns", "builder", "1")
    assert await images.use(public) == "pulled"
    assert await images.use(of_node, provided=Login(USER, PASSWORD)) == "pulled"
    assert await images.use(of_account, provided=Login(USER, PASSWORD, source=account)) == "pulled"
    images.restart()

    assert [await images.use(image) for image in (public, of_node, of_account)] == ["cached", "cached", "ErrImagePull"]
    assert await images.use(of_account, provided=Login(USER, "next token", source=account)) == "cached"
    other_account = dataclasses.replace(account, uid="2")
    assert await images.use(of_account, provided=Login(USER, "guess", source=other_account)) == "ErrImagePull"


async def test_policies(images, registry):
    private, earlier = (registry.push(name, unique_image()) for name in ("team/app", "old/app"))
    await images.use(private, registry.secret())
    await images.runtime.pull_image(earlier, Login(USER, PASSWORD))  # as a kubelet that kept no records

    async def usable(policy, *allowlist):
        images.restart(image_verification_policy=policy, image_verification_allowlist=allowlist)
        return [name for name in (private, earlier, SHELL_IMAGE) if await images.use(name, policy="Never") == "cached"]

    assert await usable("NeverVerify") == [private, earlier, SHELL_IMAGE]
    assert await usable("NeverVerifyPreloadedImages") == [earlier, SHELL_IMAGE]
    assert await usable("NeverVerifyAllowlistedImages", "hanse.local/*", f"{registry.host}/old") == [SHELL_IMAGE]
    assert await usable("NeverVerifyAllowlistedImages", f"{registry.host}/old/app") == [earlier]
    assert await usable("AlwaysVerify") == []


async def test_private_copy_does_not_block_a_preloaded_image(images, registry):
    copy = registry.push("team/shell", busybox_image())
    assert await images.use(copy, registry.secret()) == "pulled"
    assert (await images.runtime.image_status(copy)).id == (await images.runtime.image_status(SHELL_IMAGE)).id

    assert await images.use(SHELL_IMAGE, policy="Never") == "cached"
    assert await images.use(copy) == "ErrImagePull"


async def test_image_that_is_imported_after_a_pull_is_preloaded_under_its_new_name(images, host, registry):
    image = registry.push("team/app", unique_image())
    assert await images.use(image, registry.secret()) == "pulled"
    ctr = ["ctr", f"--address={host.directory}/c.sock", "--namespace=k8s.io"]
    await asyncio.to_thread(subprocess.run, [*ctr, "images", "tag", image, "hanse.local/imported:1"], check=True)
    await until(lambda: images.runtime.image_status("hanse.local/imported:1"), "the runtime knows the name")

    assert await images.use("hanse.local/imported:1", policy="Never") == "cached"
    assert await images.use(image) == "ErrImagePull"


async def test_interrupted_pull_does_not_leave_a_preloaded_image(images, registry, monkeypatch):
    by_digest, image = registry.push("team/app", unique_image(), "latest"), f"{registry.host}/team/app"
    pull, stored = images.runtime.pull_image, asyncio.Event()

    async def pull_without_response(*arguments):
        await pull(*arguments)
        stored.set()
        await asyncio.Event().wait()

    with monkeypatch.context() as patch:
        patch.setattr(images.runtime, "pull_image", pull_without_response)
        pulling = asyncio.create_task(images.use(image, registry.secret()))
        await stored.wait()
        await images.puller.prune()
        for path in images.root.glob("*/pulled/*"):
            path.unlink()  # only the intent is left
        assert await images.use(by_digest, policy="Never") == "ErrImageNeverPull"
        pulling.cancel()
        await asyncio.wait([pulling])
    images.restart()

    assert await images.use(by_digest, policy="Never") == "ErrImageNeverPull"
    await images.puller.prune()
    assert images.files() == ["pulled"]
    assert await images.use(image, policy="Never") == "ErrImageNeverPull"
    assert await images.use(image, registry.secret()) == "pulled"


async def test_unreadable_record_protects_its_image_until_the_image_is_removed(images, registry):
    image = registry.push("team/app", unique_image())
    await images.use(image, registry.secret())
    next(images.root.rglob("*.json")).write_text("{")
    images.restart()

    assert await images.use(image) == "ErrImagePull"
    assert await images.use(image, registry.secret()) == "pulled"
    await images.puller.prune()
    assert images.files() == ["pulled"]
    await images.runtime.remove_image(image)
    await images.puller.prune()
    assert images.files() == []


async def test_nothing_is_pulled_if_the_intent_cannot_be_written(images, registry):
    image = registry.push("team/app", unique_image())
    (images.root / "hanse_image_pulls").write_text("not a directory")

    assert await images.use(image, registry.secret()) == "ErrImagePull"
    assert registry.requests == 0
