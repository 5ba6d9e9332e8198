"""
Load the `--encryption-provider-config` file: which kinds are encrypted, with which providers and keys.

All errors are reported together with their paths, and no message contains a secret. Source: k8s.io/apiserver,
pkg/apis/apiserver/validation/validation_encryption.go.
"""

import base64
import binascii
from collections.abc import Callable
from typing import Any

from cluster import text_file
from cluster.machinery import decode
from cluster.machinery.field_errors import FieldError, invalid, required
from cluster.store.encryption import ENCRYPTED_HEAD, AesCbc, AesGcm, Chain, Cipher, Identity, Key, Provider, Secretbox

_API_VERSIONS = ("apiserver.config.k8s.io/v1", "v1")
_AES_SIZES, _SECRETBOX_SIZES = (16, 24, 32), (32,)
_CIPHERS: dict[str, tuple[Callable[[bytes], Cipher], tuple[int, ...], str]] = {
    "secretbox": (Secretbox, _SECRETBOX_SIZES, "Secretbox"),
    "aesgcm": (AesGcm, _AES_SIZES, "AES"),
    "aescbc": (AesCbc, _AES_SIZES, "AES"),
}
_MASKED = (
    "using overlapping resources such as 'secrets' and '*.' in the same resource list is not allowed as they will be"
    " masked"
)
_EVENTS = (
    "'*.events.k8s.io' objects are stored using the 'events' API group in etcd. Use 'events' instead in the config file"
)


def load(data: bytes, path: str) -> dict[str, Chain]:
    """
    Return the provider chains by resource name.

    Args:
        data: The file's content, YAML or JSON.
        path: The file's name, for messages.

    Raises:
        ValueError: The file is not a valid EncryptionConfiguration. The message lists all errors but no secrets.
    """
    try:
        document, duplicates = decode.decode_yaml(text_file.decode(data).encode())
    except text_file.TextError as error:
        raise ValueError(f"{path}, {error}") from None
    except ValueError as error:
        # The parser's message quotes the line, which may contain a key.
        wanted = "write an EncryptionConfiguration (apiserver.config.k8s.io/v1)"
        raise ValueError(f"{path}{text_file.line_suffix(error)} is not valid YAML: {wanted}") from None
    if not isinstance(document, dict):
        raise ValueError(
            f"{path} does not contain an object; write an EncryptionConfiguration (apiserver.config.k8s.io/v1)"
        )
    if document.get("kind") != "EncryptionConfiguration" or document.get("apiVersion") not in _API_VERSIONS:
        raise ValueError(
            f"{path}: no kind {document.get('kind')!r} is registered for version {document.get('apiVersion')!r};"
            " write kind EncryptionConfiguration, apiVersion apiserver.config.k8s.io/v1"
        )
    reading = _Parser()
    chains = reading.chains(document.get("resources"))
    errors = [*duplicates, *map(str, reading.errors)]
    if errors:
        raise ValueError(f"{path} is not a valid EncryptionConfiguration: {'; '.join(errors)}")
    return chains


class _Parser:
    """Parses the file in one pass and collects all errors."""

    def __init__(self) -> None:
        self.errors: list[FieldError] = []

    def chains(self, value: Any) -> dict[str, Chain]:
        chains: dict[str, Chain] = {}
        for at, entry in self._items(value, "resources"):
            path = f"resources[{at}]"
            names = [name for _, name in self._items(entry.get("resources"), f"{path}.resources", str)]
            self._check_names(names, f"{path}.resources")
            providers = [
                provider
                for number, item in self._items(entry.get("providers"), f"{path}.providers")
                if (provider := self._provider(item, f"{path}.providers[{number}]")) is not None
            ]
            if self.errors or not providers:
                continue
            chain = Chain(providers)
            for name in names:
                # As upstream, the first entry that lists a resource wins.
                chains.setdefault(name, chain)
        return chains

    def _items(self, value: Any, path: str, kind: type = dict) -> list[tuple[int, Any]]:
        if not value:
            self.errors.append(required(path, f"at least one {path} is required"))
            return []
        if not isinstance(value, list) or not all(isinstance(item, kind) for item in value):
            self.errors.append(FieldError("FieldValueTypeInvalid", path, f"Invalid value: must be a list of {kind}"))
            return []
        return list(enumerate(value))

    def _check_names(self, names: list[str], path: str) -> None:
        for at, name in enumerate(names):
            if error := _name_error(name):
                self.errors.append(invalid(f"{path}[{at}]", name, error))
        if len(set(names)) < len(names):
            self.errors.append(invalid(path, names, "the same resource cannot be specified multiple times"))
        plain, wildcards = [n for n in names if not n.startswith("*.")], [n for n in names if n.startswith("*.")]
        masking = "*.*" in wildcards and len(names) > 1
        if masking or any(f"*.{name.partition('.')[2]}" in wildcards for name in plain):
            self.errors.append(invalid(path, names, _MASKED))

    def _provider(self, fields: dict[str, Any], path: str) -> Provider | None:
        kinds = [name for name in fields if name in (*_CIPHERS, "identity", "kms")]
        unknown = [name for name in fields if name not in kinds]
        if len(kinds) != 1 or unknown:
            detail = (
                "more than one provider specified in a single element, should split into different list elements"
                if len(kinds) > 1
                else "provider does not contain any of the expected providers: AESGCM, AESCBC, Secretbox, Identity"
            )
            self.errors.append(FieldError("FieldValueInvalid", path, f"Invalid value: {sorted(fields)}: {detail}"))
            return None
        kind = kinds[0]
        if kind == "identity":
            return Provider(b"", "Identity", (Key(b"", Identity()),))
        if kind == "kms":
            self.errors.append(
                FieldError("FieldValueForbidden", f"{path}.kms", "Forbidden: use secretbox, aesgcm or aescbc")
            )
            return None
        make, sizes, title = _CIPHERS[kind]
        head = ENCRYPTED_HEAD + f"{kind}:v1:".encode()
        listed = fields[kind].get("keys") if isinstance(fields[kind], dict) else None
        keys = []
        for at, item in self._items(listed, f"{path}.{kind}.keys"):
            secret = self._secret(item, f"{path}.{kind}.keys[{at}]", sizes)
            if secret is not None:
                keys.append(Key(head + f"{item['name']}:".encode(), make(secret)))
        return Provider(head, title, tuple(keys)) if keys else None

    def _secret(self, key: dict[str, Any], path: str, sizes: tuple[int, ...]) -> bytes | None:
        name, text = key.get("name"), key.get("secret")
        if not isinstance(name, str) or not name:
            self.errors.append(required(f"{path}.name", "name is a mandatory field for a key"))
            return None
        if not isinstance(text, str) or not text:
            self.errors.append(required(f"{path}.secret", "secret is a mandatory field for a key"))
            return None
        try:
            secret = base64.b64decode(text, validate=True)
        except (binascii.Error, ValueError):
            self.errors.append(invalid(f"{path}.secret", "REDACTED", "secrets must be base64 encoded"))
            return None
        if len(secret) not in sizes:
            wanted = " ".join(map(str, sizes))
            detail = f"secret is not of the expected length, got {len(secret)}, expected one of [{wanted}]"
            self.errors.append(invalid(f"{path}.secret", "REDACTED", detail))
            return None
        return secret


def _name_error(name: str) -> str:
    plural, _, group = name.partition(".")
    if name != name.lower():
        return "resource name should not contain capital letters"
    if name == "*":
        return "use '*.' to encrypt all the resources from core API group or *.* to encrypt all resources"
    if name in ("apiserveripinfo", "serviceipallocations", "servicenodeportallocations"):
        return "resources which do not have REST API/s cannot be encrypted"
    if group == "events.k8s.io":
        return _EVENTS
    if group == "extensions":
        return "'extensions' group has been removed and cannot be used for encryption"
    if group == "*" and plural != "*":
        return "encrypting the same resource across groups is not supported"
    return ""
