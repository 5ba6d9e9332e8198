"""
Generate the `--encryption-provider-config` file, which contains the key that encrypts Secrets in etcd.

The provisioner creates it once per cluster and installs it on all masters, where only the API server reads it.
`provision secrets rotate-key` replaces it.
"""

import base64
import secrets
from collections.abc import Sequence

FILE = "encryption.yaml"
_KEY_BYTES = 32


def make_encryption_config() -> bytes:
    """Return a configuration with a new key. Existing plaintext values stay readable and are encrypted when written."""
    return render([("key1", base64.b64encode(secrets.token_bytes(_KEY_BYTES)).decode())])


def render(keys: Sequence[tuple[str, str]]) -> bytes:
    """Render the file from (name, base64 of 32 bytes) pairs. The first key encrypts; all keys decrypt."""
    listed = "".join(f"      - {{name: {name}, secret: {secret}}}\n" for name, secret in keys)
    return (
        "apiVersion: apiserver.config.k8s.io/v1\n"
        "kind: EncryptionConfiguration\n"
        "resources:\n"
        "- resources: [secrets]\n"
        "  providers:\n"
        "  - secretbox:\n"
        "      keys:\n"
        f"{listed}"
        "  - identity: {}\n"
    ).encode()
