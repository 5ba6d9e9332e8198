"""
Sign-in to the web UI through npm's oidc-provider, in a browser that checks certificates.

To update the provider, edit oidc_provider/package.json and run `npm install --package-lock-only
--omit-lockfile-registry-resolved` there.
"""

import contextlib
import shutil
import socket
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from cluster.testing import ControlPlane, control_plane
from tests.integration.control_plane_processes import process
from tests.integration.federation import chromium
from tests.integration.federation.chromium import NEEDS_CHROMIUM, Page
from tests.integration.web_page import has_row, kubectl, page as page, shows
from tests.machines.site_services import write_certificates
from tests.package_layers import Npm
from tests.ports import free_port
from tests.waiting import eventually

pytestmark = NEEDS_CHROMIUM

CLIENT = 'web "ui" <b>'
SOURCE = Path(__file__).with_name("oidc_provider")


@dataclass(frozen=True)
class Site:
    folder: Path
    provider_port: int
    plane: ControlPlane

    @property
    def ui(self) -> str:
        return f"{self.plane.url}/ui/"

    @contextlib.contextmanager
    def provider(self, *, allows_cors: bool = True) -> Iterator[None]:
        def listens() -> bool:
            with socket.socket() as client:
                return client.connect_ex(("127.0.0.1", self.provider_port)) == 0

        arguments = (str(self.provider_port), CLIENT, self.ui, self.plane.url if allows_cors else "none")
        with process(self.folder / "log", "env", f"--chdir={self.folder}", "node", "provider.js", *arguments):
            eventually(listens, "the provider")
            yield


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    folder, port = tmp_path_factory.mktemp("provider"), free_port()
    Npm.locked_in(SOURCE).install(folder)
    shutil.copy(SOURCE / "provider.js", folder)
    write_certificates(folder, "127.0.0.1")
    flags = (
        f"--oidc-issuer-url=https://127.0.0.1:{port}",
        f"--oidc-client-id={CLIENT}",
        f"--oidc-ca-file={folder}/site-ca.crt",
        "--oidc-username-claim=email",
        "--oidc-groups-claim=groups",
    )
    with control_plane(hollow_nodes=1, apiserver_flags=flags) as plane:
        kubectl(plane, "create", "clusterrolebinding", "operators", "--clusterrole=cluster-admin", "--group=operators")
        yield Site(folder, port, plane)


@pytest.fixture(scope="module")
def browser(site: Site) -> Iterator[str]:
    with chromium.browser(site.folder / "browser", [site.plane.ca_file, site.folder / "site-ca.crt"]) as address:
        yield address


async def start_sign_in(page: Page, url: str) -> None:
    await page.open(url)
    await page.until("document.getElementById('sign-in')?.hidden === false")
    await shows(page, "Sign in with 127.0.0.1:")
    await page.run("document.getElementById('sign-in-provider').click()")
    await page.until("document.querySelector('input[name=login]')")


async def log_in(page: Page, user: str) -> None:
    for field, text in (("login", user), ("password", "any")):
        await page.run(f"document.querySelector('input[name={field}]').focus()")
        await page.type(text)
    await page.press("Enter")
    await page.until("document.querySelector('input[value=consent]')")
    await page.run("document.forms[0].requestSubmit()")


async def test_user_signs_in_returns_to_the_page_and_is_signed_out_when_the_token_expires(
    site: Site, page: Page
) -> None:
    page.expected = ("favicon", "401")
    with site.provider():
        await start_sign_in(page, f"{site.ui}#/nodes")
        await log_in(page, "operator")
        await page.until("document.getElementById('who')?.textContent === 'Signed in as operator@example.com'")
        assert await page.run("location.href") == f"{site.ui}#/nodes"
        assert await page.run("Object.values(sessionStorage).some((value) => value.length > 50000)")
        # The group's role applies, and watches work with a token of that size.
        await has_row(page, "node-1", "Ready")
        await page.until("document.getElementById('live').dataset.tone === 'good'")

        await page.run("document.getElementById('sign-out').click()")
        await page.send("Network.clearBrowserCookies")
        await start_sign_in(page, site.ui)
        await log_in(page, "brief")
        await page.until("document.getElementById('sign-in-error')?.textContent.includes('no longer valid')", 120)


async def test_failed_sign_ins_are_explained(site: Site, page: Page) -> None:
    page.expected = ("favicon", "CORS", "ERR_FAILED", "400")
    with site.provider(allows_cors=False):
        await start_sign_in(page, site.ui)
        await page.run("document.querySelector('a[href$=abort]').click()")
        await page.until("document.getElementById('sign-in-error')?.textContent.includes('aborted')")

        await page.open(f"{site.ui}?code=of-someone-else&state=forged")
        await shows(page, "was not started in this tab")
        assert [url for url in page.asked if url.endswith("/token")] == []

        await start_sign_in(page, site.ui)
        await log_in(page, "operator")
        await page.until("document.getElementById('sign-in-error')?.textContent.includes('(CORS)')")
