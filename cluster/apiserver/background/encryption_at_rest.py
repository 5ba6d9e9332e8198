"""Loads `--encryption-provider-config` at startup and reloads it on change. cluster.store.encryption encrypts."""

import hashlib
from pathlib import Path

from cluster import prometheus_text
from cluster.apiserver.configuration.file_reload import FileChanges
from cluster.apiserver.flags.options import Options
from cluster.store import encryption_config
from cluster.store.encryption import Chain, Encryption

_METRIC = "apiserver_encryption_config_controller_last_config_info"


class EncryptionAtRest:
    """The active encryption configuration. Raises OSError or ValueError if the file is missing or invalid."""

    def __init__(self, options: Options) -> None:
        self._options = options
        self._active_hash = ""
        self.encryption: Encryption | None = None
        """None if encryption is not configured."""
        if options.encryption_provider_config:
            self.encryption = Encryption(self._read())

    def watch_file(self, files: FileChanges) -> None:
        """
        Reload the file on change if `--encryption-provider-config-automatic-reload` is set. Ignore an invalid file.
        """
        encryption = self.encryption
        if encryption is None or not self._options.encryption_provider_config_automatic_reload:
            return
        path = self._options.encryption_provider_config
        files.on_change("the encryption provider config", [path], lambda: encryption.use(self._read()))

    def lines(self) -> list[str]:
        """
        Return the /metrics lines with the SHA-256 of the active file. Key rotation waits for it on every server.

        Source: k8s.io/apiserver, pkg/server/options/encryptionconfig/metrics; upstream adds a prefix before hashing.
        """
        if not self._active_hash:
            return []
        options = self._options
        server = hashlib.sha256(f"{options.advertise_address}:{options.secure_port}".encode()).hexdigest()
        labels = {"apiserver_id_hash": f"sha256:{server}", "hash": f"sha256:{self._active_hash}"}
        return prometheus_text.family(_METRIC, "gauge", [prometheus_text.sample(_METRIC, labels, 1)])

    def _read(self) -> dict[str, Chain]:
        path = self._options.encryption_provider_config
        content = Path(path).read_bytes()
        chains = encryption_config.load(content, path)
        self._active_hash = hashlib.sha256(content).hexdigest()
        return chains
