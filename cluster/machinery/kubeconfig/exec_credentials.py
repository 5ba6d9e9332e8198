"""
Run a kubeconfig's exec credential plugin and cache its credentials until they expire.

All clients in a process share one login per plugin, because the plugin may be interactive. Source: k8s.io/client-go,
plugin/pkg/client/auth/exec.
"""

import asyncio
import base64
import contextlib
import datetime as dt
import json
import os
import shutil
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from cluster.clock import utc_now
from cluster.machinery.decode import decode_yaml
from cluster.machinery.kubeconfig.client_config import ClientConfig
from cluster.machinery.kubeconfig.documents import KubeconfigError
from cluster.machinery.kubeconfig.exec_config import ALWAYS, IF_AVAILABLE, ExecConfig
from cluster.machinery.timestamps import parse_time

INFO = "KUBERNETES_EXEC_INFO"
"""The environment variable that passes input to the plugin."""


class ExecPluginError(KubeconfigError):
    """The plugin failed. The message gives the cause and the fix, and never includes the plugin's output."""


@dataclass(frozen=True, slots=True, repr=False)
class ExecCredential:
    """Credentials returned by a plugin. Never print this."""

    token: str = ""
    certificate: bytes = b""
    """The PEM client certificate. `key` is PEM as well."""
    key: bytes = b""
    expires: dt.datetime | None = None

    @property
    def is_current(self) -> bool:
        return self.expires is None or utc_now() <= self.expires


class ExecLogin:
    """One plugin command for one cluster. Get instances from `exec_login`."""

    def __init__(self, config: ExecConfig, info: str) -> None:
        self._config = config
        self._info = info
        self._cached: ExecCredential | None = None
        self._running: asyncio.Task[ExecCredential] | None = None

    async def credential(self, refused: ExecCredential | None = None) -> ExecCredential:
        """
        Return the cached credential, or run the plugin to get a new one.

        `refused` is a credential that the server rejected with 401; the plugin runs unless that credential has already
        been replaced. Raises ExecPluginError.
        """
        held = self._cached
        if held is not None and held is not refused and held.is_current:
            return held
        running = self._running
        if running is None or running.done() or running.get_loop() is not asyncio.get_running_loop():
            running = self._running = asyncio.create_task(self._renew(), name=f"exec plugin {self._config.command}")
            running.add_done_callback(_retrieve_exception)
        return await asyncio.shield(running)  # cancelling one waiter must not affect the others

    async def _renew(self) -> ExecCredential:
        self._cached = read_credential(await _run(self._config, self._info), self._config)
        return self._cached


def _retrieve_exception(task: asyncio.Task[ExecCredential]) -> None:
    if not task.cancelled():
        task.exception()


_LOGINS: dict[tuple[ExecConfig, str], ExecLogin] = {}


def exec_login(config: ClientConfig) -> ExecLogin | None:
    """Return the login shared by all clients of a configuration, or None. Raises OSError if the CA file is missing."""
    if config.exec is None:
        return None
    info = cluster_info(config, config.exec) if config.exec.provide_cluster_info else ""
    return _LOGINS.setdefault((config.exec, info), ExecLogin(config.exec, info))


def cluster_info(config: ClientConfig, wanted: ExecConfig) -> str:
    """Return the cluster information for the plugin, as JSON. Raises OSError."""
    authority = config.ca_data or (config.ca_file.read_bytes() if config.ca_file else b"")
    info: dict[str, Any] = {
        "server": config.servers[0],
        "tls-server-name": config.tls_server_name,
        "insecure-skip-tls-verify": config.insecure,
        "certificate-authority-data": base64.b64encode(authority).decode(),
        "proxy-url": config.proxy_url,
    }
    info = {key: value for key, value in info.items() if value or key == "server"}
    return json.dumps({**info, "config": json.loads(wanted.cluster_config)})


async def _run(config: ExecConfig, info: str) -> bytes:
    """Run the plugin and return its standard output. Standard error is inherited. Raises ExecPluginError."""
    interactive = _is_interactive(config)
    spec: dict[str, Any] = {"interactive": interactive}
    if info:
        spec["cluster"] = json.loads(info)
    reported = json.dumps({"kind": "ExecCredential", "apiVersion": config.api_version, "spec": spec})
    path = shutil.which(config.command)
    if path is None:
        hint = config.install_hint or "Install it, or use a kubeconfig with a client certificate or a token."
        raise ExecPluginError(f"the kubeconfig's exec plugin {config.command} was not found. {hint}")
    try:
        process = await asyncio.create_subprocess_exec(
            path,
            *config.args,
            env={**os.environ, **dict(config.env), INFO: reported},
            stdin=None if interactive else asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
        )
    except OSError as error:
        raise ExecPluginError(
            f"cannot run the kubeconfig's exec plugin {path}: {error.strerror}. Reinstall it."
        ) from error
    try:
        printed, _ = await process.communicate()
    except asyncio.CancelledError:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        await process.wait()
        raise
    if process.returncode:
        raise ExecPluginError(
            f"the kubeconfig's exec plugin {config.command} failed with exit code "
            f"{process.returncode}. See its output above; kubectl fails the same way with this kubeconfig."
        )
    return printed


def _is_interactive(config: ExecConfig) -> bool:
    """Return whether the plugin inherits standard input. Raises ExecPluginError."""
    if config.interactive_mode not in (IF_AVAILABLE, ALWAYS):
        return False
    is_terminal = sys.stdin is not None and not sys.stdin.closed and sys.stdin.isatty()
    if config.interactive_mode == ALWAYS and not is_terminal:
        raise ExecPluginError(
            f"the kubeconfig's exec plugin {config.command} is interactive, but standard input is not "
            "a terminal. Run this command in a terminal."
        )
    return is_terminal


def read_credential(printed: bytes, config: ExecConfig) -> ExecCredential:
    """Parse the plugin's output. Raises ExecPluginError."""

    def invalid(detail: str) -> ExecPluginError:
        return ExecPluginError(
            f"the kubeconfig's exec plugin {config.command} {detail}. Update it, and regenerate the kubeconfig "
            "with your cloud's CLI."
        )

    try:
        document = _object(printed)
        status = document.get("status")
        if (document.get("kind"), document.get("apiVersion")) != ("ExecCredential", config.api_version):
            raise invalid(
                f"returned {document.get('kind')} {document.get('apiVersion')}, expected {config.api_version}"
            )
        if not isinstance(status, dict):
            raise invalid("returned no status")
        expires = status.get("expirationTimestamp")
        credential = ExecCredential(
            token=str(status.get("token") or ""),
            certificate=str(status.get("clientCertificateData") or "").encode(),
            key=str(status.get("clientKeyData") or "").encode(),
            expires=parse_time(str(expires)) if expires else None,
        )
    except ValueError as error:
        raise invalid("returned an invalid ExecCredential") from error
    if not credential.token and not credential.certificate and not credential.key:
        raise invalid("returned neither a token nor a certificate")
    if bool(credential.certificate) != bool(credential.key):
        raise invalid("returned a certificate without a key, or a key without a certificate")
    return credential


def _object(printed: bytes) -> Mapping[str, Any]:
    """Parse a JSON or YAML object. Raises ValueError."""
    try:
        parsed = json.loads(printed)
    except ValueError:
        parsed, _ = decode_yaml(printed)
    if not isinstance(parsed, dict):
        raise ValueError("not an object")
    return parsed
