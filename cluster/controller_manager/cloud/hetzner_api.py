"""Blocking requests to the Hetzner Cloud API, with plain objects. The controllers retry failures."""

import contextlib
from collections.abc import Iterator

import hcloud
import requests
from hcloud.actions import BoundAction

from cluster.controller_manager.cloud.provider import CloudError
from cluster.machinery.objects import Object

ENDPOINT = "https://api.hetzner.cloud/v1"
PAGE_SIZE = 50
REQUEST_TIMEOUT = 30.0  # seconds
POLL_INTERVAL, MAX_POLLS = 2.0, 60  # seconds, and polls until an accepted request must have taken effect


class MissingResourceError(CloudError):
    """Hetzner reports that the resource does not exist."""


class HetznerApi:
    def __init__(self, token: str, endpoint: str) -> None:
        endpoint = (endpoint or ENDPOINT).rstrip("/")
        self._client = hcloud.Client(token, endpoint, "hanse", None, POLL_INTERVAL, MAX_POLLS, REQUEST_TIMEOUT)

    def request(self, method: str, path: str, body: Object | None = None, **query: str | int) -> Object:
        with _translate_errors(f"{method} /{path}"):
            return dict(self._client.request(method, f"/{path}", json=body, params=query))

    def select(self, kind: str, label: str, value: str) -> list[Object]:
        """Return all resources of a kind that have this label."""
        items: list[Object] = []
        page = 1
        while page:
            response = self.request("GET", kind, label_selector=f"{label}={value}", page=page, per_page=PAGE_SIZE)
            items += response[kind]
            page = response["meta"]["pagination"]["next_page"]
        return items

    def perform(self, path: str, body: Object) -> Object:
        """Send a POST request and wait for its action, because the resource is locked until then."""
        response = self.request("POST", path, body)
        if (action := response["action"])["status"] != "success":
            with _translate_errors(action["command"]):
                BoundAction(self._client.actions, action).wait_until_finished()
        return response


@contextlib.contextmanager
def _translate_errors(what: str) -> Iterator[None]:
    try:
        yield
    except requests.exceptions.InvalidHeader:  # its text has the token
        raise CloudError(f"{what} on Hetzner: the token is invalid") from None
    except (hcloud.HCloudException, requests.RequestException) as error:
        kind = MissingResourceError if getattr(error, "code", "") == "not_found" else CloudError
        raise kind(f"{what} on Hetzner: {error}") from error
