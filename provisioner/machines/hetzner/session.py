"""
The client of Hetzner's API, and its refusals in the words of the seam. `hcloud` is imported late, by those who have
machines there.
"""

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
_LOGIN = ("unauthorized", "forbidden", "token_readonly")


def open_client() -> Any:
    """Of one project. Raises InventoryError without the package, or a token."""
    try:
        import hcloud
    except ImportError as error:
        raise InventoryError(
            "Hetzner cannot be spoken to",
            why="the package hcloud is not installed",
            next_step=f"Install it: `{install_command('hetzner')}`.",
        ) from error
    token = os.environ.get(TOKEN, "")
    if not token:
        raise InventoryError(
            "no project at Hetzner",
            why=f"{TOKEN} is not set",
            next_step="Make a token that may read and write in the project's console, and set the variable to it.",
        )
    endpoint = {"api_endpoint": os.environ[ENDPOINT]} if os.environ.get(ENDPOINT) else {}
    return hcloud.Client(token=token, application_name="hanse", poll_interval=0.5, poll_max_retries=600, **endpoint)


def code_of(error: Exception) -> str:
    """Hetzner's name for what is wrong; empty for what is no answer of it."""
    return str(getattr(error, "code", ""))


@contextlib.contextmanager
def explained(what: str) -> Iterator[None]:
    """Raises what a refusal means, with Hetzner's own words."""
    import requests
    from hcloud import HCloudException

    try:
        yield
    except (HCloudException, requests.RequestException) as error:
        code = code_of(error)
        kind = InUseError if code in _IN_USE else CapacityError if code in _CAPACITY else CloudError
        raise kind(f"Hetzner did not {what}", why=str(error), next_step=_cure(code)) from error


def _cure(code: str) -> str:
    if code in _CAPACITY:
        return "Run again later, or make a cluster with other --zones or more types (--instance-type)."
    if code == "resource_limit_exceeded":
        return "Ask Hetzner for a higher limit, or remove what is not needed, then run again."
    if code in _LOGIN:
        return f"Set {TOKEN} to a token that may read and write, then run again."
    if code == "uniqueness_error":
        return "Choose another name for the cluster: names are unique in a project."
    return "Correct the cause, then run again: it goes on where it was."
