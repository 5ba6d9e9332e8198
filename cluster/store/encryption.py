"""
Encryption at rest for selected kinds, in upstream's storage format.

A stored value's prefix identifies its provider and key: `k8s:enc:secretbox:v1:KEYNAME:`. The first provider of a kind
encrypts, and all providers decrypt. A value not written with the first key is stale and is re-encrypted by the next
write, even a no-op update. No cipher is loaded unless it is configured; see encryption_config.py.

Source: k8s.io/apiserver, pkg/storage/value.
"""

import os
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

from cluster.machinery.memo import MIB, Memo, size_of
from cluster.machinery.status_errors import InternalError
from cluster.store.encoding import Entry
from cluster.store.keys import resource_of_prefix

ENCRYPTED_HEAD = b"k8s:enc:"
_SECRETBOX_NONCE, _SECRETBOX_TAG = 24, 16
_GCM_NONCE, _GCM_TAG = 12, 16
_AES_BLOCK = 16


class UnreadableError(InternalError):
    """No configured key decrypts a value. The object still exists and is readable once its key is configured."""

    def __init__(self, key: str, why: str) -> None:
        super().__init__(f'Internal error occurred: unable to transform key "{key}": {why}')
        self.key = key


class DecryptionError(Exception):
    """This provider cannot decrypt the value, but another one may."""


class Cipher(Protocol):
    """One key of one provider. `context` is the etcd key, which some ciphers authenticate with the value."""

    def encrypt(self, plain: bytes, context: bytes) -> bytes: ...

    def open(self, ciphertext: bytes, context: bytes) -> bytes:
        """Decrypt a value. Raises DecryptionError."""


class Secretbox:
    """XSalsa20-Poly1305, with the nonce as a prefix."""

    def __init__(self, key: bytes) -> None:
        from nacl.bindings import crypto_secretbox, crypto_secretbox_open
        from nacl.exceptions import CryptoError

        self._key, self._seal, self._open, self._crypto_error = (
            key,
            crypto_secretbox,
            crypto_secretbox_open,
            CryptoError,
        )

    def encrypt(self, plain: bytes, context: bytes) -> bytes:
        nonce = os.urandom(_SECRETBOX_NONCE)
        return nonce + self._seal(plain, nonce, self._key)

    def open(self, ciphertext: bytes, context: bytes) -> bytes:
        if len(ciphertext) < _SECRETBOX_NONCE + _SECRETBOX_TAG:
            raise DecryptionError("the stored data was shorter than the required size")
        try:
            return self._open(ciphertext[_SECRETBOX_NONCE:], ciphertext[:_SECRETBOX_NONCE], self._key)
        except self._crypto_error:
            raise DecryptionError("output array was not large enough for encryption") from None  # upstream's message


class AesGcm:
    """AES-GCM with a random nonce prefix. The etcd key is authenticated, so a copied value does not decrypt."""

    def __init__(self, key: bytes) -> None:
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM

        self._cipher = AESGCM(key)

    def encrypt(self, plain: bytes, context: bytes) -> bytes:
        nonce = os.urandom(_GCM_NONCE)
        return nonce + self._cipher.encrypt(nonce, plain, context)

    def open(self, ciphertext: bytes, context: bytes) -> bytes:
        from cryptography.exceptions import InvalidTag

        if len(ciphertext) < _GCM_NONCE + _GCM_TAG:
            raise DecryptionError("the stored data was shorter than the required size")
        try:
            return self._cipher.decrypt(ciphertext[:_GCM_NONCE], ciphertext[_GCM_NONCE:], context)
        except InvalidTag:
            raise DecryptionError("cipher: message authentication failed") from None


class AesCbc:
    """AES-CBC with PKCS#7 padding, the initialization vector in front. Not authenticated: for reading old stores."""

    def __init__(self, key: bytes) -> None:
        from cryptography.hazmat.primitives.ciphers.algorithms import AES

        self._algorithm = AES(key)

    def encrypt(self, plain: bytes, context: bytes) -> bytes:
        from cryptography.hazmat.primitives.ciphers import Cipher as BlockCipher, modes

        vector = os.urandom(_AES_BLOCK)
        missing = _AES_BLOCK - len(plain) % _AES_BLOCK
        worker = BlockCipher(self._algorithm, modes.CBC(vector)).encryptor()
        return vector + worker.update(plain + bytes([missing]) * missing) + worker.finalize()

    def open(self, ciphertext: bytes, context: bytes) -> bytes:
        from cryptography.hazmat.primitives.ciphers import Cipher as BlockCipher, modes

        if len(ciphertext) < 2 * _AES_BLOCK:
            raise DecryptionError("the stored data was shorter than the required size")
        if len(ciphertext) % _AES_BLOCK:
            raise DecryptionError("the stored data is not a multiple of the block size")
        worker = BlockCipher(self._algorithm, modes.CBC(ciphertext[:_AES_BLOCK])).decryptor()
        padded = worker.update(ciphertext[_AES_BLOCK:]) + worker.finalize()
        missing = padded[-1]
        if not 1 <= missing <= _AES_BLOCK or padded[-missing:] != bytes([missing]) * missing:
            raise DecryptionError("invalid padding on input")
        return padded[:-missing]


class Identity:
    """No encryption. Rejects encrypted values so that the next provider is tried."""

    def encrypt(self, plain: bytes, context: bytes) -> bytes:
        return plain

    def open(self, ciphertext: bytes, context: bytes) -> bytes:
        if ciphertext.startswith(ENCRYPTED_HEAD):
            raise DecryptionError("identity transformer tried to read encrypted data")
        return ciphertext


@dataclass(frozen=True, slots=True)
class Key:
    head: bytes
    """The prefix of values encrypted with this key. Empty for identity."""
    cipher: Cipher


@dataclass(frozen=True, slots=True)
class Provider:
    head: bytes
    """`k8s:enc:aescbc:v1:`; empty for identity."""
    title: str
    """The provider's name in upstream's messages."""
    keys: tuple[Key, ...]
    """The first key encrypts."""


class Decrypted:
    """A decrypted value, and whether the next write must re-encrypt it."""

    __slots__ = ("plain", "stale")

    def __init__(self, plain: bytes, stale: bool) -> None:
        self.plain = plain
        self.stale = stale


class Chain:
    """The providers of one kind, in order."""

    def __init__(self, providers: Sequence[Provider]) -> None:
        self._providers = tuple(providers)
        self._first = providers[0].keys[0]

    def encrypt(self, plain: bytes, key: bytes) -> bytes:
        return self._first.head + self._first.cipher.encrypt(plain, key)

    def open(self, value: bytes, key: bytes) -> Decrypted:
        """Decrypt a value. Raises UnreadableError, which names the object but never reveals its content."""
        errors = []
        for number, provider in enumerate(self._providers):
            if not value.startswith(provider.head):
                continue
            fitting = [
                (at, provider_key)
                for at, provider_key in enumerate(provider.keys)
                if value.startswith(provider_key.head)
            ]
            for at, candidate in fitting:
                try:
                    return Decrypted(candidate.cipher.open(value[len(candidate.head) :], key), number > 0 or at > 0)
                except DecryptionError as error:
                    if provider.head:
                        errors.append(str(error))
            if not fitting:
                errors.append(f"no matching key was found for the provided {provider.title} transformer")
        raise UnreadableError(key.decode(errors="replace"), _aggregate_errors(errors) or "no matching prefix found")


def _aggregate_errors(errors: Sequence[str]) -> str:
    """Aggregate several errors as upstream does."""
    different = list(dict.fromkeys(errors))
    return different[0] if len(different) < 2 and different else f"[{', '.join(different)}]" if different else ""


_PLAIN = Chain([Provider(b"", "Identity", (Key(b"", Identity()),))])
"""The chain for unconfigured kinds: values are plaintext, and encrypted ones cause an error rather than garbage."""


def plain_entry(key: bytes, value: bytes, revision: int) -> Entry:
    """Build an entry from a plaintext value. Raises UnreadableError if the value is encrypted or corrupt."""
    try:
        return Entry(value, revision)
    except ValueError as error:
        is_encrypted = value.startswith(ENCRYPTED_HEAD)
        detail = (
            "identity transformer tried to read encrypted data"
            if is_encrypted
            else f"the value is not a JSON object: {error}"
        )
        raise UnreadableError(key.decode(errors="replace"), detail) from None


class Encryption:
    """Maps each storage prefix to its provider chain. `use` replaces the chains and calls the `on_change` callbacks."""

    def __init__(self, chains: Mapping[str, Chain]) -> None:
        """`chains` by `secrets`, `deployments.apps`, `*.apps`, `*.` (the core group) or `*.*`."""
        self._chains = dict(chains)
        self._of_place: Memo[str, Chain] = Memo("encryption_chains", 1 * MIB)
        self._watchers: list[Callable[[], None]] = []

    def use(self, chains: Mapping[str, Chain]) -> None:
        self._chains = dict(chains)
        self._of_place.clear()
        for callback in self._watchers:
            callback()

    def on_change(self, callback: Callable[[], None]) -> None:
        self._watchers.append(callback)

    def encrypt(self, place_name: str, key: bytes, plain: bytes) -> bytes:
        return self._chain(place_name).encrypt(plain, key)

    def open(self, place_name: str, key: bytes, value: bytes) -> Decrypted:
        """Decrypt a value. Raises UnreadableError."""
        return self._chain(place_name).open(value, key)

    def entry(self, place_name: str, key: bytes, value: bytes, revision: int) -> Entry:
        """Decrypt a stored value into a cache entry. Raises UnreadableError."""
        return plain_entry(key, self.open(place_name, key, value).plain, revision)

    def _chain(self, place_name: str) -> Chain:
        chain = self._of_place.get(place_name)
        if chain is None:
            plural, group = resource_of_prefix(place_name)
            for name in (f"{plural}.{group}" if group else plural, f"*.{group}", "*.*"):
                if name in self._chains:
                    chain = self._chains[name]
                    break
            chain = self._of_place.put(place_name, chain or _PLAIN, size_of(place_name))
        return chain
