"""Blocking requests to the Hetzner Cloud API. The controllers retry failures."""

import http.client
import json
import time
import urllib.error
import urllib.parse
import urllib.request

from cluster.clock import monotonic
from cluster.controller_manager.cloud.provider import CloudError
from cluster.machinery.objects import Object
from cluster.net.server_verification import verifying_context

ENDPOINT = "https://api.hetzner.cloud/v1"
PAGE_SIZE = 50
REQUEST_TIMEOUT = 30.0  # seconds
ACTION_TIMEOUT = 120.0  # seconds for an accepted request to take effect
POLL_INTERVAL = 2.0  # seconds


class MissingResourceError(CloudError):
    """Hetzner reports that the resource does not exist."""


class HetznerApi:
    def __init__(self, token: str, endpoint: str) -> None:
        self._token, self._endpoint = token, (endpoint or ENDPOINT).rstrip("/")
        if not self._endpoint.startswith(("https://", "http://")):
            raise CloudError("the endpoint of the Hetzner API must be an HTTP or HTTPS URL")
        self._opener = urllib.request.build_opener(urllib.request.HTTPSHandler(context=verifying_context()))

    def request(self, method: str, path: str, body: Object | None = None) -> Object:
        content = None if body is None else json.dumps(body).encode()
        headers = {"Content-Type": "application/json", "User-Agent": "hanse"}
        request = urllib.request.Request(f"{self._endpoint}/{path}", content, headers, method=method)  # noqa: S310
        request.add_unredirected_header("Authorization", f"Bearer {self._token}")
        what = f"{method} /{path.partition('?')[0]} on Hetzner"
        try:
            with self._opener.open(request, timeout=REQUEST_TIMEOUT) as response:
                return dict(json.loads(response.read() or b"{}"))
        except urllib.error.HTTPError as error:
            raise _rejection(what, error) from error
        except (OSError, http.client.HTTPException, ValueError) as error:
            raise CloudError(f"{what}: {error}") from error

    def select(self, kind: str, label: str, value: str) -> list[Object]:
        """Return all resources of a kind that have this label."""
        items: list[Object] = []
        page = 1
        while page:
            query = urllib.parse.urlencode({"label_selector": f"{label}={value}", "page": page, "per_page": PAGE_SIZE})
            response = self.request("GET", f"{kind}?{query}")
            items += response[kind]
            page = response["meta"]["pagination"]["next_page"]
        return items

    def perform(self, path: str, body: Object) -> Object:
        """Send a POST request and wait for its action, because the resource is locked until then."""
        response = self.request("POST", path, body)
        action, deadline = response["action"], monotonic() + ACTION_TIMEOUT
        while action["status"] == "running":
            if monotonic() > deadline:
                raise CloudError(f"{action['command']} on Hetzner did not finish within {ACTION_TIMEOUT:g} s")
            time.sleep(POLL_INTERVAL)
            action = self.request("GET", f"actions/{action['id']}")["action"]
        if failure := action["error"]:
            raise CloudError(f"{action['command']} on Hetzner: {failure['message']} ({failure['code']})")
        return response


def _rejection(what: str, response: urllib.error.HTTPError) -> CloudError:
    try:
        with response:
            error = json.load(response)["error"]
        kind = MissingResourceError if error["code"] == "not_found" else CloudError
        return kind(f"{what}: {error['message']} ({error['code']})")
    except (OSError, http.client.HTTPException, ValueError, LookupError, TypeError):  # a proxy's response
        return CloudError(f"{what}: {response}")
