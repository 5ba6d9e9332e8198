"""Sign-in to the web UI through the provider of the package oidc-provider-mock, in a real browser."""

import threading
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import pytest

from tests.integration.control_plane_processes import running
from tests.integration.federation.chromium import NEEDS_CHROMIUM, Page
from tests.integration.web_page import browser as browser, page as page, shows
from tests.machines.site_services import write_certificates

pytestmark = NEEDS_CHROMIUM

CLIENT = 'web "ui" <b>'


@dataclass
class Provider:
    url: str = ""
    allows_cors: bool = True
    client: Any = None
    """Sends requests to the provider without the network."""
    token_requests: list[dict[str, str]] = field(default_factory=list)


@pytest.fixture
def provider(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Provider]:
    """The provider, configured for a public client in a browser."""
    # Imported here, so that collecting the tests does not load Flask and Authlib.
    import flask
    import jinja2
    import oidc_provider_mock
    from authlib.oauth2.rfc6749 import AuthorizationCodeGrant
    from werkzeug.serving import make_server

    monkeypatch.setattr(AuthorizationCodeGrant, "TOKEN_ENDPOINT_AUTH_METHODS", ["none"])
    identity_provider = Provider()
    app = oidc_provider_mock.app()
    # The package's own layout loads a style sheet from the internet.
    layout = '<!doctype html><link rel="icon" href="data:,">{% block content %}{% endblock %}'
    app.jinja_env.loader = jinja2.ChoiceLoader([jinja2.DictLoader({"_base.html": layout}), app.jinja_env.loader])

    @app.after_request
    def allow_cors(response):
        if flask.request.path == "/oauth2/token":
            identity_provider.token_requests.append(flask.request.form.to_dict())
        if identity_provider.allows_cors:
            response.access_control_allow_origin = "*"
        return response

    identity_provider.client = app.test_client()
    write_certificates(tmp_path, "127.0.0.1")
    tls = (str(tmp_path / "server.crt"), str(tmp_path / "server.key"))
    server = make_server("127.0.0.1", 0, app, threaded=True, ssl_context=tls)
    identity_provider.url = f"https://127.0.0.1:{server.server_port}"
    thread = threading.Thread(target=server.serve_forever)
    thread.start()
    yield identity_provider
    server.shutdown()
    thread.join()
    server.server_close()


@pytest.fixture
def ui(provider: Provider, tmp_path: Path) -> Iterator[str]:
    """The page's URL. Request it before `page`, so that the tab closes before the API server stops."""
    flags = (
        f"--oidc-issuer-url={provider.url}",
        f"--oidc-client-id={CLIENT}",
        f"--oidc-ca-file={tmp_path}/site-ca.crt",
    )
    with running(tmp_path, apiserver_flags=(*flags, "--oidc-username-prefix=-")) as plane:
        yield f"{plane.url}/ui/"


async def start_sign_in(page: Page, url: str) -> None:
    await page.open(url)
    await page.until("document.getElementById('sign-in')?.hidden === false")
    await shows(page, "Sign in with 127.0.0.1:")
    await page.run("document.getElementById('sign-in-provider').click()")


async def test_user_signs_in_and_returns_to_the_requested_page(ui: str, provider: Provider, page: Page) -> None:
    from authlib.oauth2.rfc7636 import create_s256_code_challenge

    page.expected = ("403", "404")  # the user has no roles
    claims = {"groups": [f"{number:036}" for number in range(1000)]}  # a token of more than 50 kB
    assert provider.client.put("/users/operator", json=claims).status_code < 300
    await start_sign_in(page, f"{ui}#/nodes")
    await page.until("document.querySelector('input[name=sub]')")
    asked = dict(parse_qsl(urlsplit(await page.run("location.href")).query))
    await page.run("document.querySelector('input[name=sub]').value = 'operator'; document.forms[0].requestSubmit()")

    await page.until("document.getElementById('who')?.textContent === 'Signed in as operator'")
    assert await page.run("location.href") == f"{ui}#/nodes"
    assert (asked["client_id"], asked["redirect_uri"]) == (CLIENT, ui)
    assert "email" in asked["scope"].split()
    assert await page.run("Object.values(sessionStorage).some((value) => value.length > 50000)")
    [grant] = provider.token_requests
    assert create_s256_code_challenge(grant["code_verifier"]) == asked["code_challenge"]


async def test_failed_sign_ins_are_explained(ui: str, provider: Provider, page: Page) -> None:
    page.expected = ("CORS", "ERR_FAILED")
    await start_sign_in(page, ui)
    await page.until("document.querySelector('button[value=deny]')")
    await page.run("document.querySelector('button[value=deny]').click()")
    await page.until("document.getElementById('sign-in-error')?.textContent.includes('denied')")

    await page.open(f"{ui}?code=of-someone-else&state=forged")
    await shows(page, "was not started in this tab")
    assert provider.token_requests == []

    provider.allows_cors = False
    await start_sign_in(page, ui)
    await shows(page, "(CORS)")
