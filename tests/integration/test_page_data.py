"""What the web UI says about data: on a claim's page, and before a drain or a deletion, and what then happens."""

import json
from collections.abc import Iterator

import pytest

from cluster.clock import utc_now
from cluster.data.kinds import MANIFEST, RETAINED, RETAINED_REASON
from cluster.machinery.timestamps import format_time
from cluster.testing import ControlPlane, control_plane
from tests.integration.federation.chromium import NEEDS_CHROMIUM, Page
from tests.integration.web_page import (
    STATEFUL_SET,
    browser as browser,
    confirm,
    has_row,
    kubectl as run_kubectl,
    look_at,
    page as page,
    press_button,
    select_namespace,
    shows,
    sign_in,
)
from tests.waiting import eventually

pytestmark = NEEDS_CHROMIUM


@pytest.fixture(scope="module")
def plane() -> Iterator[ControlPlane]:
    with control_plane(hollow_nodes=1, crds=[MANIFEST], controllers="*,-backup-controller") as running:
        yield running


class Shop:
    """A namespace with the StatefulSet `db`, whose claim has the default class."""

    def __init__(self, plane: ControlPlane, name: str) -> None:
        self.plane, self.name = plane, name
        self.kubectl("create", "namespace", name)
        self.add("db")

    def kubectl(self, *words: str, stdin: str = "") -> str:
        return run_kubectl(self.plane, "-n", self.name, *words, stdin=stdin)

    def add(self, name: str) -> None:
        self.kubectl("create", "-f", "-", stdin=STATEFUL_SET.format(name=name))
        self.kubectl("rollout", "status", f"statefulset/{name}")

    def patch(self, target: str, *options: str, **patch: object) -> None:
        self.kubectl("patch", target, *options, "--type=merge", "-p", json.dumps(patch))

    def volume_of(self, claim: str) -> str:
        return self.kubectl("get", "pvc", claim, "-o", "jsonpath={.spec.volumeName}")

    def exists(self, target: str) -> bool:
        return bool(self.kubectl("get", target, "--ignore-not-found"))

    def back_up(self, *claims: str) -> None:
        spec = {"schedule": "0 2 * * *", "repository": {"url": "claim:backups", "secretName": "repository"}}
        schedule = {"apiVersion": "backup.hanse.io/v1alpha1", "kind": "BackupSchedule", "spec": spec}
        self.kubectl("create", "-f", "-", stdin=json.dumps({**schedule, "metadata": {"name": "nightly"}}))
        last = {"name": "first", "time": format_time(utc_now()), "claims": claims}
        self.patch("backupschedule/nightly", "--subresource=status", status={"lastBackup": last})


@pytest.fixture
def shop(plane: ControlPlane, request: pytest.FixtureRequest) -> Iterator[Shop]:
    made = Shop(plane, "-".join(request.node.name.split("_")[1:4]))
    yield made
    made.kubectl("delete", "statefulsets,deployments,pods", "--all")


@pytest.fixture
async def admin(page: Page, plane: ControlPlane) -> Page:
    page.expected = ("/stats/summary", "/eviction")  # hollow nodes measure nothing, and a budget refuses evictions
    await sign_in(page, plane.url, plane.token)
    return page


async def dialog(page: Page, address: str, button: str = "Delete") -> str:
    """Open the dialog of a button, and return its text on one line."""
    await page.run("document.querySelector('dialog')?.close()")
    await look_at(page, address)
    await press_button(page, button)
    await page.until("document.querySelector('dialog[open]')")
    return " ".join((await page.run("document.querySelector('dialog[open]').innerText")).split())


async def test_claims_show_their_backups_and_their_retained_files(shop: Shop, admin: Page) -> None:
    shop.add("cache")
    shop.back_up("data-db-0")
    await look_at(admin, "storage")
    await has_row(admin, "data-db-0", shop.name, " ago")
    await admin.until(
        f"document.querySelector('[data-key$=\"{shop.name}/data-cache-0\"]')?.children[3].innerText === 'No backup'"
    )
    await look_at(admin, f"persistentvolumeclaims/{shop.name}/data-cache-0")
    await shows(admin, "No backup from a schedule.")

    metadata = {"name": "data-db-0-before-1", "labels": {RETAINED: "true"}}
    metadata["annotations"] = {RETAINED_REASON: "it has writes", "volume.kubernetes.io/selected-node": "node-1"}
    spec = {"accessModes": ["ReadWriteOnce"], "storageClassName": "replicated"}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata}
    claim["spec"] = spec | {"resources": {"requests": {"storage": "1Gi"}}}
    shop.kubectl("create", "-f", "-", stdin=json.dumps(claim))
    await look_at(admin, f"persistentvolumeclaims/{shop.name}/data-db-0")
    await shows(admin, "ago · nightly", "data-db-0-before-1")
    await admin.run("document.querySelector('.facts a[href$=before-1]').click()")
    await shows(admin, "Retained because", "get no replica in any class")


async def test_deleted_claim_lasts_until_its_pod_is_replaced(shop: Shop, admin: Page) -> None:
    volume = shop.volume_of("data-db-0")
    text = await dialog(admin, f"persistentvolumes/-/{volume}")
    assert f"until the claim {shop.name}/data-db-0 is deleted" in text
    assert "All files of the volume are deleted" in text

    text = await dialog(admin, f"persistentvolumeclaims/{shop.name}/data-db-0")
    assert f"Delete PersistentVolumeClaim data-db-0 in namespace {shop.name}?" in text
    assert "All files of this claim are deleted, with any replica: data-db-0" in text
    assert "This claim has no scheduled backup: data-db-0" in text
    assert "You cannot cancel the deletion: db-0" in text
    await confirm(admin)
    await shows(admin, "Terminating", "Copy what you need before its Pods are replaced.")
    assert shop.exists(f"pv/{volume}")
    for address, button in (
        ("nodes/-/node-1", "Drain"),
        (f"statefulsets/{shop.name}/db", "Restart"),
        (f"pods/{shop.name}/db-0", "Delete"),
    ):
        text = await dialog(admin, address, button)
        assert "This Pod uses a claim that is Terminating." in text
        assert "kept" not in text
    await confirm(admin)
    eventually(lambda: not shop.exists(f"pv/{volume}"), "the deletion of the volume")


async def test_workload_keeps_its_claims_unless_it_owns_them(shop: Shop, admin: Page) -> None:
    shop.add("cache")
    policy = {"whenDeleted": "Delete", "whenScaled": "Delete"}
    shop.patch("statefulset/cache", spec={"persistentVolumeClaimRetentionPolicy": policy})
    shop.kubectl("wait", "--for=jsonpath={.metadata.ownerReferences[0].name}=cache", "pvc/data-cache-0")
    assert "deletes the claims of the Pods" in await dialog(admin, f"statefulsets/{shop.name}/cache", "Scale")

    for name, expected in (("db", "This claim and its files are kept"), ("cache", "with any replica")):
        text = await dialog(admin, f"statefulsets/{shop.name}/{name}")
        assert f"This Pod is stopped: {name}-0" in text
        assert f"{expected}: data-{name}-0" in text
        await confirm(admin)
        await shows(admin, "was deleted")
    eventually(lambda: not shop.exists("pvc/data-cache-0"), "the deletion of the owned claim")
    assert shop.exists("pvc/data-db-0")


async def test_namespace_names_the_files_that_go_and_those_that_stay(shop: Shop, admin: Page) -> None:
    shop.add("kept")
    lost, kept = shop.volume_of("data-db-0"), shop.volume_of("data-kept-0")
    shop.patch(f"pv/{kept}", spec={"persistentVolumeReclaimPolicy": "Retain"})
    shop.back_up("data-db-0")
    shop.kubectl("create", "secret", "generic", "repository", "--from-literal=password=any")
    shop.kubectl("set", "env", "statefulset/db", "--from=secret/repository")
    shop.kubectl("rollout", "status", "statefulset/db")
    text = await dialog(admin, f"secrets/{shop.name}/repository")
    assert "a new Pod cannot start: db-0" in text
    assert "No backup can be restored without it" in text

    text = await dialog(admin, f"namespaces/-/{shop.name}")
    assert "These 2 Pods are stopped: db-0, kept-0" in text
    assert "with any replica: data-db-0 " in text
    assert "its volume keeps the files: data-kept-0" in text
    assert "A backup has the writes to this claim until" in text
    assert "No backup can be restored without it" in text
    await confirm(admin)
    eventually(lambda: not shop.exists(f"pv/{lost}"), "the deletion of the volume")
    assert shop.exists(f"pv/{kept}")


async def test_drain_promises_a_switch_only_with_a_current_replica(shop: Shop, admin: Page) -> None:
    for reason, expected in (("Replicated", "with all writes"), ("FirstCopy", "uncordon the node. Its data is kept")):
        condition = {"type": "SurvivesNodeLoss", "status": str(reason == "Replicated"), "reason": reason}
        shop.patch("pvc/data-db-0", "--subresource=status", status={"conditions": [condition]})
        assert f"{expected}: {shop.name}/db-0" in await dialog(admin, "nodes/-/node-1", "Drain")


async def test_drain_names_the_pods_that_stay_down_and_continues_on_other_pages(shop: Shop, admin: Page) -> None:
    shop.kubectl("create", "deployment", "web", "--image=web:1")
    shop.kubectl("run", "alone", "--image=web:1", '--overrides={"spec": {"volumes": [{"name": "a", "emptyDir": {}}]}}')
    shop.kubectl("create", "pdb", "web", "--selector=app=web", "--min-available=1")
    shop.kubectl("rollout", "status", "deployment/web")
    shop.kubectl("wait", "--for=condition=Ready", "pod/alone")
    volume = shop.volume_of("data-db-0")

    # The selected namespace hides no Pod of a node, or of another namespace's workload.
    await select_namespace(admin, "default")
    for address in (f"statefulsets/{shop.name}/db", "nodes/-/node-1"):
        await look_at(admin, address)
        await has_row(admin, "db-0", "Running")

    text = await dialog(admin, "nodes/-/node-1", "Drain")
    assert f"because its volume is there. Its data is kept: {shop.name}/db-0" in text
    assert f"will not be recreated: {shop.name}/alone" in text
    assert f"ephemeral volumes of this Pod are deleted: {shop.name}/alone" in text
    assert f"if one can run it: {shop.name}/web-" in text
    await confirm(admin)
    await shows(admin, "disruption budget")
    await look_at(admin, "nodes/-/node-1/events")
    await shows(admin, "disruption budget")
    await look_at(admin, "workloads")
    shop.kubectl("delete", "pdb/web")
    await shows(admin, "node-1 drained. 1 Pod stays down until you uncordon it.")

    shop.kubectl("uncordon", "node-1")
    shop.kubectl("rollout", "status", "statefulset/db")
    assert shop.volume_of("data-db-0") == volume
