"""Requests to the Proxmox VE API, their errors, and the tasks that they start."""

import os
import re
import time
from collections.abc import Mapping
from http import HTTPStatus
from typing import Any
from urllib.parse import urlsplit

from provisioner.errors import InventoryError
from provisioner.machines.cloud.driver import CloudError, DeniedError
from provisioner.machines.cloud.retries import Backoff
from provisioner.machines.programs import require_package

TOKEN = "PROXMOX_VE_API_TOKEN"  # noqa: S105 - a variable name
TIMEOUT = 60.0  # seconds without data
TASK_TIMEOUT = 3600.0  # seconds
POLL_INTERVAL = 0.25  # seconds
_TOKEN_FORMAT = re.compile(r"(?P<user>\S+@[-\w.]+)!(?P<token_name>[-\w.]+)=(?P<token_value>[-\w]+)", re.ASCII)
_OWN_TASKS = ("imgcopy", "imgdel", "qmcreate", "qmdestroy", "qmstart", "qmstop", "resize")


class MissingVmError(CloudError):
    """The node has no such VM. Proxmox reports this as an internal server error."""


class ContendedError(CloudError):
    """Another client holds a lock, or has taken the VM ID. Nothing was changed."""


class Session:
    def __init__(self, options: Mapping[str, str]) -> None:
        """Raises InventoryError if the package or the token is missing."""
        require_package("proxmoxer", "cannot use Proxmox", "proxmox")
        from proxmoxer import ProxmoxAPI

        if not (token := _TOKEN_FORMAT.fullmatch(os.environ.get(TOKEN, "").strip())):
            raise InventoryError(
                "no Proxmox API token",
                why=f"{TOKEN} is not set to USER@REALM!NAME=SECRET",
                next_step="Create a token with `pveum user token add`, and set the variable.",
            )
        self._url, self._owner = options["url"], f"{token['user']}!{token['token_name']}"
        self._api = ProxmoxAPI(
            urlsplit(self._url).netloc, verify_ssl=options.get("ca_file", True), timeout=TIMEOUT, **token.groupdict()
        )

    def get(self, path: str, /, **parameters: Any) -> Any:
        """Raises CloudError."""
        return self._request("get", path, parameters)

    def run_task(self, method: str, path: str, /, **parameters: Any) -> None:
        """Make a request that starts a task, and wait for the task. Raises CloudError if either fails."""
        status = self._wait(self._request(method, path, parameters))
        if status != "OK" and not status.startswith("WARNINGS"):
            raise _error(method, path, status)

    def online_nodes(self) -> list[str]:
        return sorted(node["node"] for node in self.get("nodes") if node["status"] == "online")

    def wait_for_earlier_tasks(self) -> None:
        """Wait for the tasks of an interrupted command. A VM has no name or tags until its creation ends."""
        for node in self.online_nodes():
            for task in self.get(f"nodes/{node}/tasks", source="active"):
                if task["type"] in _OWN_TASKS and task["upid"].endswith(f":{self._owner}:"):
                    self._wait(task["upid"])

    def _wait(self, upid: str) -> str:
        node = upid.split(":")[1]  # an upload runs on the node that received it, not on its target
        for pause in Backoff(TASK_TIMEOUT, POLL_INTERVAL).pauses():
            task = self.get(f"nodes/{node}/tasks/{upid}/status")
            if task["status"] == "stopped":
                return str(task["exitstatus"])
            time.sleep(pause)
        raise CloudError(
            f"a Proxmox task did not finish within {TASK_TIMEOUT:g} s",
            why=f"{upid} is still running",
            next_step="Check its log in Proxmox, then run again.",
        )

    def _request(self, method: str, path: str, parameters: Mapping[str, Any]) -> Any:
        from proxmoxer import ResourceException

        try:
            answer = getattr(self._api(path), method)(**parameters)
        except ResourceException as error:
            if error.status_code in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN):
                raise denied(str(error.content)) from error
            raise _error(method, path, str(error)) from error
        except OSError as error:
            raise self._unreachable(str(error)) from error
        if isinstance(answer, dict) and answer.keys() == {"errors"}:
            raise self._unreachable("the response is not JSON")
        return answer

    def _unreachable(self, why: str) -> CloudError:
        advice = "Check the provider option url, then run again."
        if "certificate" in why.lower():
            advice = "Copy /etc/pve/pve-root-ca.pem from a node, and add --provider-option ca_file=PATH."
        return CloudError(f"cannot reach Proxmox at {self._url}", why=why, next_step=advice)


def denied(why: str) -> DeniedError:
    return DeniedError(
        "Proxmox does not allow this for the API token",
        why=why,
        next_step=f"Check {TOKEN} and its permissions. A token with privilege separation needs its own.",
    )


def _error(method: str, path: str, why: str) -> CloudError:
    kind = CloudError
    if re.search(r"\d\.conf' does not exist", why):
        kind = MissingVmError
    elif re.search(r"can't lock file .* got timeout|got lock request timeout|\d already exists on node", why):
        kind = ContendedError
    return kind(f"{method.upper()} /{path} failed on Proxmox", why=why, next_step="Fix the cause, then run again.")
