"""
The two files of an empty restic repository whose password is random. Pure.

`restic init` makes each later command spend about half a second of CPU time on scrypt, so that a password is hard to
guess, and has no option to change that. A password of 256 random bits cannot be guessed at any speed. The format is
that of https://restic.readthedocs.io/en/v0.19.0/100_references.html.
"""

import hashlib
import secrets
from dataclasses import dataclass, field

import msgspec
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.kdf.scrypt import Scrypt
from cryptography.hazmat.primitives.poly1305 import Poly1305

_N, _R, _P = 1024, 8, 1
_DEGREE = 53
"""That of the polynomial with which restic divides files into chunks."""


class _Salted(msgspec.Struct):
    salt: bytes


def random_password() -> str:
    return secrets.token_urlsafe(32)


@dataclass(frozen=True, slots=True)
class NewRepository:
    """
    Use it only with a `random_password`.

    The master key is derived from the password and the salt too, so the key file suffices to finish an interrupted
    creation. As with a random master key, the password is useless without that file.
    """

    password: str = field(repr=False)
    salt: bytes = field(default_factory=lambda: secrets.token_bytes(64))

    @classmethod
    def with_key_file(cls, password: str, content: bytes) -> "NewRepository | None":
        """Return the repository that has this key file, or None if restic or another password has made the file."""
        try:
            repository = cls(password, msgspec.json.decode(content, type=_Salted).salt)
        except msgspec.DecodeError:
            return None
        return repository if repository.key_file()[1] == content else None

    def key_file(self) -> tuple[str, bytes]:
        """Return its path and its content."""
        user, master, nonce = self._derived()
        plain = msgspec.json.encode({"mac": {"k": master[32:48], "r": master[48:]}, "encrypt": master[:32]})
        fields = {"kdf": "scrypt", "N": _N, "r": _R, "p": _P, "salt": self.salt, "data": _sealed(user, nonce, plain)}
        content = msgspec.json.encode({"username": "hanse", **fields})
        return f"keys/{hashlib.sha256(content).hexdigest()}", content

    def config_file(self) -> tuple[str, bytes]:
        """Return its path and a new content. The repository exists as soon as this file does."""
        config = {"version": 2, "id": secrets.token_hex(32), "chunker_polynomial": f"{_random_polynomial():x}"}
        return "config", _sealed(self._derived()[1], secrets.token_bytes(16), msgspec.json.encode(config))

    def _derived(self) -> tuple[bytes, bytes, bytes]:
        """Return the key that restic derives from the password, the master key, and the nonce of the key file."""
        derived = Scrypt(self.salt, length=144, n=_N, r=_R, p=_P).derive(self.password.encode())
        return derived[:64], derived[64:128], derived[128:]


def _sealed(key: bytes, nonce: bytes, plain: bytes) -> bytes:
    """Encrypt with AES-256 in counter mode, and authenticate with Poly1305-AES."""

    def encrypted(aes_key: bytes, data: bytes) -> bytes:
        return Cipher(algorithms.AES(aes_key), modes.CTR(nonce)).encryptor().update(data)

    text = encrypted(key[:32], plain)
    return nonce + text + Poly1305.generate_tag(key[48:] + encrypted(key[32:48], bytes(16)), text)


def _random_polynomial() -> int:
    """Return an irreducible one over GF(2). With a prime degree n, those are the ones that divide x^(2^n) - x."""
    while True:
        polynomial, power = 1 << _DEGREE | secrets.randbits(_DEGREE) | 1, 0b10
        for _ in range(_DEGREE):
            power = int("0".join(f"{power:b}"), 2)  # squaring doubles each exponent
            while (excess := power.bit_length() - 1 - _DEGREE) >= 0:
                power ^= polynomial << excess
        if power == 0b10:
            return polynomial
