"""The Hetzner API client, and the translation of its errors into CloudError. `hcloud` is imported lazily."""

import contextlib
import os
from collections.abc import Iterator
from typing import Any

from cluster.cli_support.extras import install_command
from provisioner.errors import InventoryError
from provisioner.machines.cloud.driver import CapacityError, CloudError, InUseError

TOKEN, ENDPOINT = "HCLOUD_TOKEN", "HCLOUD_ENDPOINT"
_IN_USE = ("resource_in_use", "locked", "conflict", "must_be_unassigned")
_CAPACITY = ("resource_unavailable", "placement_error")
_AUTH_ERRORS = ("unauthorized", "forbidden", "token_readonly")


def open_client() -> Any:
    """Return a client for one project. Raises InventoryError if the package or the token is missing."""
    try:
        import hcloud
    except ImportError as error:
        raise InventoryError(
            "cannot use Hetzner",
            why="the package hcloud is not installed",
            next_step=f"Install it: `{install_command('hetzner')}`.",
        ) from error
    token = os.environ.get(TOKEN, "")
    if not token:
        raise InventoryError(
            "no Hetzner API token",
            why=f"{TOKEN} is not set",
            next_step="Create a read and write token in the project's console, and set the variable to it.",
        )
    endpoint = {"api_endpoint": os.environ[ENDPOINT]} if os.environ.get(ENDPOINT) else {}
    return hcloud.Client(token=token, application_name="hanse", poll_interval=0.5, poll_max_retries=600, **endpoint)


def code_of(error: Exception) -> str:
    """Return the Hetzner error code, or "" if the error is not an API response."""
    return str(getattr(error, "code", ""))


@contextlib.contextmanager
def translate_errors(what: str) -> Iterator[None]:
    """Convert Hetzner errors into the matching CloudError, keeping the Hetzner message."""
    import requests
    from hcloud import HCloudException

    try:
        yield
    except (HCloudException, requests.RequestException) as error:
        code = code_of(error)
        kind = InUseError if code in _IN_USE else CapacityError if code in _CAPACITY else CloudError
        raise kind(f"cannot {what} on Hetzner", why=str(error), next_step=_suggested_fix(code)) from error


def _suggested_fix(code: str) -> str:
    if code in _CAPACITY:
        return "Run again later, or create a cluster with other --zones or more types (--instance-type)."
    if code == "resource_limit_exceeded":
        return "Request a higher limit from Hetzner, or delete unneeded resources, then run again."
    if code in _AUTH_ERRORS:
        return f"Set {TOKEN} to a read and write token, then run again."
    if code == "uniqueness_error":
        return "Choose another name for the cluster: names are unique in a project."
    return "Correct the cause, then run the same command to resume."
