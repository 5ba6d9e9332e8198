"""Less common web UI tasks: claims, routes, RBAC, Jobs, autoscalers, quotas, custom resources and Helm."""

import asyncio
import json
import pathlib
from collections.abc import Iterator

import pytest

from cluster.testing import ControlPlane, control_plane
from tests.helm_programs import PINS, helm_program
from tests.integration import web_page
from tests.integration.accessibility import accessibility_problems
from tests.integration.federation.chromium import NEEDS_CHROMIUM, Page
from tests.integration.web_page import (
    PLACES,
    browser as browser,
    confirm,
    edit,
    has_row,
    look_at,
    page as page,
    press_button,
    shows,
    sign_in,
    text_problems,
)
from tests.kubectl import KUBECTL
from tests.long_runs import LONG

pytestmark = NEEDS_CHROMIUM
HERE = pathlib.Path(__file__).parent
HOSTILE = "<img src=x onerror=window.ran=1>"
CERTIFICATE = {
    "apiVersion": "hanse.test/v1",
    "kind": "Certificate",
    "metadata": {"name": "shop-tls"},
    "spec": {"host": "shop.example.com"},
    "status": {"conditions": [{"type": "Ready", "status": "False", "message": HOSTILE}, None, "odd"]},
}
WIDTHS = (1400, 870, 1250, 375)
OBJECTS = (
    "deployments/shop/web",
    "deployments/shop/greedy",
    "cronjobs/shop/report",
    "horizontalpodautoscalers/shop/lost",
    "ingresses/shop/shop",
    "services/shop/web",
    "persistentvolumeclaims/shop/uploads",
    "configmaps/shop/settings",
    "resourcequotas/shop/team",
    "roles/shop/sweeper",
    "rolebindings/shop/sweepers",
    "nodes/-/node-1",
    "helm/shop/store",
    "custom/certificates.v1.hanse.test",
    "certificates.v1.hanse.test/shop/shop-tls",
)


def run_program(plane: ControlPlane, program: str | pathlib.Path, *words: str | pathlib.Path, stdin: str = "") -> str:
    return web_page.run_program(plane, program, *words, "-n", "shop", stdin=stdin)


@pytest.fixture(scope="module")
def plane() -> Iterator[ControlPlane]:
    with control_plane(hollow_nodes=1) as running:
        run_program(running, KUBECTL, "create", "namespace", "shop")
        run_program(running, KUBECTL, "create", "-f", HERE / "page_objects.yaml")
        run_program(
            running,
            KUBECTL,
            "wait",
            "--for=condition=Established",
            "crd/certificates.hanse.test",
            "crd/nodes.hanse.test",
        )
        run_program(running, KUBECTL, "create", "-f", "-", stdin=json.dumps(CERTIFICATE))
        run_program(running, KUBECTL, "rollout", "status", "deployment/web")
        helm, release = helm_program([*PINS][-1]), ("store", HERE.parent / "charts" / "shop", "--set", "jobs=false")
        run_program(running, helm, "install", *release)
        run_program(running, helm, "upgrade", *release, "--set", "color=green", "--description", HOSTILE)
        yield running


@pytest.fixture
async def admin(page: Page, plane: ControlPlane) -> Page:
    await sign_in(page, plane.url, plane.token)
    return page


async def copied(page: Page, button: str) -> str:
    await page.send("Emulation.setFocusEmulationEnabled", enabled=True)
    await page.run("document.onpaste = (event) => { window.pasted = event.clipboardData.getData('text') }")
    await page.send("Runtime.evaluate", expression="0", userGesture=True)
    await press_button(page, button)
    await shows(page, "Copied.")
    await page.send("Input.dispatchKeyEvent", type="keyDown", commands=["paste"])
    await page.until("window.pasted")
    return str(await page.run("window.pasted"))


async def test_overview_shows_the_causes_that_the_cluster_finds(admin: Page, plane: ControlPlane) -> None:
    web_page.kubectl(plane, "create", "namespace", "full")
    web_page.kubectl(plane, "create", "quota", "pods", "-n", "full", "--hard=pods=0")
    web_page.kubectl(plane, "wait", "-n", "full", "--for=jsonpath={.status.used.pods}=0", "quota/pods")
    web_page.kubectl(plane, "create", "-n", "full", "-f", "-", stdin=web_page.STATEFUL_SET.format(name="db"))
    await has_row(admin, "greedy", "Insufficient resources", "too little free cpu", "kubectl describe")
    await has_row(admin, "Ingress", "Service search does not exist.")
    await has_row(admin, "uploads", "StorageClass fast, which does not exist")
    await has_row(admin, "StatefulSet · full · Quota", "has no ready Pod")
    await look_at(admin, "workloads")
    await web_page.has_state(admin, "db", "Quota", "bad")
    web_page.kubectl(plane, "delete", "namespace", "full")


async def test_overview_shows_the_fullest_quotas(admin: Page) -> None:
    await has_row(admin, "shop services", "4 of 4", "100%")
    await look_at(admin, "resourcequotas/shop/team")
    await has_row(admin, "pods", "of 100")


async def test_claim_shows_whether_it_would_survive_its_node(admin: Page, plane: ControlPlane) -> None:
    def report(reason: str) -> None:
        condition = {"type": "SurvivesNodeLoss", "status": str(reason == "Replicated"), "reason": reason}
        condition |= {"message": HOSTILE, "lastProbeTime": "2020-01-01T00:00:00Z"}
        patch = json.dumps({"status": {"phase": "Bound", "conditions": [condition]}})
        run_program(plane, KUBECTL, "patch", "pvc/db", "--subresource=status", "-p", patch)

    run_program(plane, KUBECTL, "create", "-f", HERE / "page_claim.yaml")
    run_program(plane, KUBECTL, "wait", "--for=jsonpath={.status.phase}=Bound", "pvc/db")
    report("Replicated")
    await look_at(admin, "persistentvolumeclaims/shop/db")
    await shows(admin, "Survives its node", "Last complete copy", HOSTILE)
    report("FirstCopy")
    await look_at(admin, "storage")
    await has_row(admin, "db", "Depends on its node")
    run_program(plane, KUBECTL, "delete", "-f", HERE / "page_claim.yaml")


async def test_route_links_to_its_pods_or_shows_what_is_broken(admin: Page) -> None:
    await look_at(admin, "network")
    await has_row(admin, "shop.example.com/checkout", "No matching Pods")
    await has_row(admin, "names.shop", "No Pods required")
    await look_at(admin, "ingresses/shop/shop")
    await has_row(admin, "shop.example.com/search", "Service not found")
    await has_row(admin, "web:80", "2 of 2 ready")
    await admin.run("document.querySelector('.ways a').click()")
    await admin.until("document.querySelectorAll('.pods li').length === 2")
    await admin.run("document.querySelector('.pods a').click()")
    assert (await copied(admin, "Copy port-forward")).startswith("kubectl port-forward -n shop pod/web-")


@pytest.mark.parametrize(("words", "name"), [("tier=front", "web-"), ("model:7", "greedy"), ("REPO", "report")])
async def test_search_by_label_image_and_name(admin: Page, words: str, name: str) -> None:
    await admin.press("/")
    await admin.type(words)
    rows = "[...document.querySelectorAll('.grid-row')]"
    await admin.until(f"{rows}.length && {rows}.every((element) => element.innerText.startsWith('{name}'))")


async def test_access_page_shows_subjects_and_their_roles(admin: Page) -> None:
    await look_at(admin, "access")
    await admin.run("document.querySelector('input[name=namespace]').value = 'shop'")
    await press_button(admin, "Check access")
    await has_row(admin, "night-shift", "sweepers")
    await look_at(admin, "rolebindings/shop/sweepers")
    await shows(admin, "night-shift")
    await admin.run("document.querySelector('.facts a').click()")
    await has_row(admin, "delete", "pods")


async def test_cron_job_can_be_run_manually_and_lists_its_jobs(admin: Page) -> None:
    await look_at(admin, "cronjobs/shop/report")
    await shows(admin, "0 3 29 2 *")
    await press_button(admin, "Run now")
    await admin.until("document.querySelector('.pods a')?.innerText.startsWith('report-manual-')")
    await look_at(admin, "cronjobs/shop/report")
    await has_row(admin, "report-manual-")


async def test_autoscaler_shows_why_it_cannot_scale(admin: Page) -> None:
    await look_at(admin, "horizontalpodautoscalers/shop/lost")
    await shows(admin, "Cannot scale", "unable to get the target's current scale", "the target is 80%")


async def test_custom_resource_shows_its_printer_columns(admin: Page) -> None:
    await look_at(admin, "custom")
    await has_row(admin, "Certificate", "hanse.test")
    await look_at(admin, "custom/certificates.v1.hanse.test")
    await has_row(admin, "shop-tls", "shop.example.com")
    await look_at(admin, "certificates.v1.hanse.test/shop/shop-tls")
    await shows(admin, "Host", "shop.example.com", HOSTILE)
    admin.expected = ("404",)
    await look_at(admin, "custom/widgets.v1.hanse.test")
    await admin.until("/not (find|found)/.test(document.querySelector('.nothing')?.innerText)")


async def test_custom_kind_is_not_confused_with_a_builtin_of_the_same_name(admin: Page, plane: ControlPlane) -> None:
    node = {"apiVersion": "hanse.test/v1", "kind": "Node", "metadata": {"name": "node-1"}}
    await asyncio.to_thread(run_program, plane, KUBECTL, "create", "-f", "-", stdin=json.dumps(node))
    await look_at(admin, "nodes.v1.hanse.test~/-/node-1")
    await admin.until("document.querySelector('.title .buttons').innerText === 'Delete'")


async def test_helm_releases_are_read_from_helm_secrets(admin: Page, plane: ControlPlane) -> None:
    odd = ("create", "secret", "generic", "odd", "--from-literal=release=no release")
    await asyncio.to_thread(run_program, plane, KUBECTL, *odd)
    await asyncio.to_thread(run_program, plane, KUBECTL, "label", "secret/odd", "owner=helm", "name=odd", "version=1")
    await look_at(admin, "helm")
    await has_row(admin, "store", "Deployed", "shop 1.0.0")
    await look_at(admin, "helm/shop/odd")
    await shows(admin, "does not contain a valid Helm release")
    await look_at(admin, "helm/shop/store")
    await has_row(admin, "store", "Deployment")
    await has_row(admin, "Revision 2", HOSTILE)
    assert "green" not in await admin.run("document.body.innerText")
    await press_button(admin, "Reveal")
    await shows(admin, '"color": "green"')
    assert await copied(admin, "Copy rollback") == "helm rollback -n shop store 1"
    assert await admin.run("window.ran") is None
    for address, text in (
        ("secrets/shop/sh.helm.release.v1.store.v2", "Helm's record of revision 2 of the release store"),
        ("deployments/shop/store", "It belongs to the Helm release store"),
    ):
        await look_at(admin, address)
        await press_button(admin, "Delete")
        await shows(admin, text)
        await press_button(admin, "Cancel")


async def test_edit_survives_a_status_update_and_is_merged_with_a_spec_update(admin: Page, plane: ControlPlane) -> None:
    def kubectl(*words: str, **patch: object) -> str:
        return run_program(plane, KUBECTL, *words, *(["--type=merge", "-p", json.dumps(patch)] if patch else []))

    certificate = {**CERTIFICATE, "metadata": {"name": "edited"}, "spec": {"host": "a.example.com", "days": 1}}
    await asyncio.to_thread(run_program, plane, KUBECTL, "create", "-f", "-", stdin=json.dumps(certificate))
    await look_at(admin, "certificates.v1.hanse.test/shop/edited/yaml")
    await edit(admin, "days: 1", "days: 2")
    await asyncio.to_thread(kubectl, "patch", "certificate/edited", status={"round": 1})
    await press_button(admin, "Preview")
    await admin.until('document.querySelectorAll(\'.diff :is([data-sign="+"], [data-sign="-"])\').length === 2')
    await asyncio.to_thread(kubectl, "patch", "certificate/edited", status={"round": 2})
    await press_button(admin, "Apply")
    await shows(admin, "edited updated.")
    stored = json.loads(await asyncio.to_thread(kubectl, "get", "certificate/edited", "-o", "json"))
    assert (stored["spec"]["days"], stored["status"]["round"]) == (2, 2)

    await edit(admin, "days: 2", "days: 3")
    await asyncio.to_thread(kubectl, "patch", "certificate/edited", spec={"host": "b.example.com"})
    await press_button(admin, "Preview")
    await shows(admin, "kubectl-patch modified this object while you were editing.")
    await press_button(admin, "Merge with the latest version")
    await press_button(admin, "Apply")
    await admin.until("document.querySelector('.editor').hidden")
    stored = json.loads(await asyncio.to_thread(kubectl, "get", "certificate/edited", "-o", "json"))
    assert stored["spec"] == {"days": 3, "host": "b.example.com"}

    await edit(admin, "days: 3", "days: 4")
    await asyncio.to_thread(kubectl, "patch", "certificate/edited", spec={"days": 5})
    await press_button(admin, "Preview")
    await press_button(admin, "Merge with the latest version")
    await shows(admin, "Your version replaces the other change")
    await admin.until("/- +days: 5/.test(document.querySelector('.diff')?.innerText)")


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("requests:", "request:", 'unknown field "spec.template.spec.containers[0].resources.request"'),
        ("  replicas: 1", "  replicas: 1\n  replicas: 2", '"replicas"'),
        ("  replicas: 1", "  replicas: -1", "spec.replicas: Invalid value: -1: must be greater than or equal to 0"),
        ("  replicas: 1", "  replicas: 3", "Other field managers own these fields"),
    ],
)
async def test_preview_shows_what_the_api_server_objects_to(admin: Page, old: str, new: str, message: str) -> None:
    await look_at(admin, "deployments/shop/greedy/yaml")
    await edit(admin, old, new)
    admin.expected = ("400", "409", "422")
    await press_button(admin, "Preview")
    await admin.until("document.querySelector('.findings .warning')")
    warning = await admin.run("document.querySelector('.findings .warning').innerText")
    assert message in warning
    assert "kind: Status" not in warning


async def test_draft_is_kept_while_the_user_looks_at_other_pages(admin: Page) -> None:
    await look_at(admin, "deployments/shop/web/yaml")
    await edit(admin, "web:1", "web:2")
    await look_at(admin, "deployments/shop/web/events")
    await admin.until("!document.querySelector('textarea.yaml')")
    asks = "!dispatchEvent(new Event('beforeunload', { cancelable: true }))"
    assert await admin.run(asks)
    await admin.run("history.back()")
    await admin.until("document.querySelector('.editor:not([hidden]) textarea')?.value.includes('web:2')")
    await press_button(admin, "Cancel")
    assert not await admin.run(asks)


async def test_secret_shows_no_value_until_it_is_revealed(admin: Page, plane: ControlPlane) -> None:
    metadata = {"name": "applied", "annotations": {"tool.example.com/original": "sesame"}}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"password": "sesame"}}
    await asyncio.to_thread(run_program, plane, KUBECTL, "apply", "-f", "-", stdin=json.dumps(secret))
    for tab, text in (("", "tool.example.com/original"), ("/yaml", "The YAML of a Secret contains its values.")):
        await look_at(admin, f"secrets/shop/applied{tab}")
        await shows(admin, text)
        assert "sesame" not in await admin.run("document.body.innerHTML")
    await press_button(admin, "Reveal")
    await shows(admin, "sesame")


async def test_edit_preserves_other_fields(admin: Page, plane: ControlPlane) -> None:
    await look_at(admin, "configmaps/shop/settings/yaml")
    await shows(admin, "app.toml: |\n    [server]\n    port: 8080\n")
    assert "port" not in await admin.run("[...document.querySelectorAll('.key')].map((element) => element.textContent)")
    await edit(admin, "colour: red", "colour: blue")
    await press_button(admin, "Preview")
    await press_button(admin, "Apply")
    await shows(admin, "settings updated.")
    stored = json.loads(await asyncio.to_thread(run_program, plane, KUBECTL, "get", "configmap/settings", "-o", "json"))
    assert stored["data"] == {"answer": "y", "build": "1e3", "colour": "blue", "app.toml": "[server]\nport: 8080\n"}


async def test_drain_lists_unmanaged_pods_and_can_be_stopped(admin: Page, plane: ControlPlane) -> None:
    await asyncio.to_thread(run_program, plane, KUBECTL, "run", "alone", "--image=web:1")
    await asyncio.to_thread(run_program, plane, KUBECTL, "wait", "--for=condition=Ready", "pod/alone")
    admin.expected = ("/eviction",)
    await look_at(admin, "nodes/-/node-1")
    await press_button(admin, "Drain")
    await shows(admin, "This Pod has no controller", "shop/alone")
    await confirm(admin)
    await shows(admin, "disruption budget")
    await press_button(admin, "Stop")
    await shows(admin, "Stopped draining node-1")
    await press_button(admin, "Uncordon")
    await shows(admin, "node-1 uncordoned.")


@pytest.mark.parametrize(("language", "theme"), [("en", "light"), ("zh", "dark")])
async def test_every_page_fits_in_every_language(admin: Page, plane: ControlPlane, language: str, theme: str) -> None:
    await admin.run(f"localStorage['hanse-ui-language'] = '{language}'; localStorage['hanse-ui-theme'] = '{theme}'")
    await admin.open(f"{plane.url}/ui/?{language}")
    problems = {}
    # Unless all combinations run, each page gets another width in each language, and one of the themes.
    for turn, address in enumerate((*PLACES, *OBJECTS), start=language == "zh"):
        await look_at(admin, address)
        await admin.until("!/Loading …|加载中…/.test(document.getElementById('page').innerText)")
        for width in WIDTHS if LONG else [WIDTHS[turn % len(WIDTHS)]]:
            await admin.size(width, 812)
            problems[f"{address} {width}"] = await text_problems(admin)
        if LONG or turn % 2:
            problems[address] = await accessibility_problems(admin)
    assert {address: reported for address, reported in problems.items() if reported} == {}
