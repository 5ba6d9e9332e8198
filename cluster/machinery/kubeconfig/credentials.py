"""
A client's current credentials: certificate, token, password, or the output of an exec plugin.

Source: k8s.io/client-go, transport (precedence) and plugin/pkg/client/auth/exec (handling of 401).
"""

import base64
import ssl
from collections.abc import Callable
from dataclasses import replace

from multidict import CIMultiDict

from cluster.machinery.kubeconfig.client_config import ClientConfig
from cluster.machinery.kubeconfig.credential_files import TlsFiles, TokenFile
from cluster.machinery.kubeconfig.exec_credentials import ExecCredential, ExecLogin, exec_login


class CredentialsError(Exception):
    """No usable credentials. The message explains what is missing and how to fix it."""


class Credentials:
    """
    The credentials of one client. `token_source`, if set, is called per request and overrides the configured token.
    """

    def __init__(self, config: ClientConfig, token_source: Callable[[], str] | None = None) -> None:
        self._config = config
        self._tls = TlsFiles(config)
        self._token_source = token_source
        self._token_file = TokenFile(config.token_file) if config.token_file else None
        self._login: ExecLogin | None = None
        self._given: ExecCredential | None = None

    @property
    def uses_exec_plugin(self) -> bool:
        """Whether an exec plugin provides the credentials. If so, await `log_in` before each request."""
        return self._config.exec is not None

    async def log_in(self, *, refused: bool = False) -> bool:
        """
        Get credentials from the exec plugin, unless the cached ones are still valid.

        Set `refused` if the server rejected the cached credentials with 401. Returns whether the certificate changed,
        in which case existing connections must be closed. Raises CredentialsError or KubeconfigError.
        """
        try:
            self._login = self._login or exec_login(self._config)
        except OSError as error:
            raise CredentialsError(self._unreadable(error)) from error
        if self._login is None:
            return False
        before = self._given
        credential = await self._login.credential(before if refused else None)
        if credential is before:
            return False
        self._given = credential
        if before is not None and before.certificate == credential.certificate:
            return False
        self._tls = TlsFiles(replace(self._config, cert_data=credential.certificate, key_data=credential.key))
        return before is not None

    def context(self) -> ssl.SSLContext:
        """Return the TLS context for the next connection. Raises CredentialsError."""
        try:
            return self._tls.context()
        except (OSError, ssl.SSLError) as error:
            raise CredentialsError(self._unreadable(error)) from error

    def _unreadable(self, error: OSError) -> str:
        config = self._config
        files = ", ".join(str(path) for path in (config.ca_file, config.cert_file, config.key_file) if path)
        return (
            f"cannot use the client's certificates ({files or 'in the kubeconfig'}): {error}. Check that the files "
            "exist, are readable by this user and have no passphrase, and that the key matches the certificate."
        )

    def headers(self) -> CIMultiDict[str]:
        """Return the Authorization and impersonation headers. Raises CredentialsError."""
        headers = CIMultiDict(self._config.impersonate)
        if self._config.username:
            pair = f"{self._config.username}:{self._config.password}".encode()
            headers["Authorization"] = f"Basic {base64.b64encode(pair).decode()}"
        elif token := self._token():
            headers["Authorization"] = f"Bearer {token}"
        return headers

    def _token(self) -> str:
        if self._token_source is not None:
            return self._token_source()
        if self._given is not None:
            return self._given.token
        if self._token_file is None:
            return self._config.token
        try:
            return self._token_file.token()
        except (OSError, ValueError) as error:
            if self._config.token:
                return self._config.token
            detail = getattr(error, "strerror", None) or error
            raise CredentialsError(
                f"cannot read the token file {self._config.token_file}: {detail}. Check its path and mode."
            ) from error
