"""
Replace a certificate and its key on disk while services are reading them.

Two files cannot be replaced atomically. Services keep their current pair while the files do not match, and `finish`
completes an interrupted replacement at the next start.
"""

import os
import ssl
from dataclasses import dataclass
from pathlib import Path

from cluster.pki.validity import Validity, read_validity
from cluster.process.atomic_file import rename_durably, sync_path


@dataclass(frozen=True, slots=True)
class PairFiles:
    """The paths of a certificate and its key."""

    certificate: Path
    key: Path

    @classmethod
    def at(cls, stem: Path) -> "PairFiles":
        """Named as kubeadm does: `stem`.crt and `stem`.key."""
        return cls(stem.with_name(f"{stem.name}.crt"), stem.with_name(f"{stem.name}.key"))

    @property
    def _next_certificate(self) -> Path:
        return self.certificate.with_name(f"{self.certificate.name}.next")

    @property
    def _next_key(self) -> Path:
        return self.key.with_name(f"{self.key.name}.next")

    def validity(self) -> Validity:
        """Return the certificate's validity period. Raises OSError or ValueError."""
        return read_validity(self.certificate.read_bytes())

    def install(self, certificate_pem: bytes, key_pem: bytes, *, instead_of: bytes) -> bool:
        """
        Install a new pair with the owners and modes of the current files. Return whether it was installed.

        `instead_of` is the certificate being replaced. If the file has changed in the meantime, nothing is written: the
        operator installed a new one, possibly from another CA. Raises OSError.
        """
        if self.certificate.read_bytes() != instead_of:
            return False
        _write_like(self.key, self._next_key, key_pem)
        _write_like(self.certificate, self._next_certificate, certificate_pem)
        # Nothing waits for the disk between the renames, because the files do not match meanwhile.
        self._next_certificate.replace(self.certificate)
        self._next_key.replace(self.key)
        for directory in {self.certificate.parent, self.key.parent}:
            sync_path(directory)
        return True

    def finish(self) -> None:
        """Complete or discard an `install` that was interrupted between its two files. Raises OSError."""
        self._next_certificate.unlink(missing_ok=True)
        if not self._next_key.exists():
            return
        if _key_matches(self.certificate, self._next_key):
            rename_durably(self._next_key, self.key)
        else:
            self._next_key.unlink()


def _key_matches(certificate: Path, key: Path) -> bool:
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(certificate, key)
    except (ssl.SSLError, OSError):
        return False
    return True


def _write_like(model: Path, path: Path, content: bytes) -> None:
    """Write a file to disk with the owner and mode of `model`. It is private until those are set."""
    status = model.stat()
    path.unlink(missing_ok=True)
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW, 0o600)
    with os.fdopen(descriptor, "wb") as out:
        os.fchown(descriptor, status.st_uid, status.st_gid)
        os.fchmod(descriptor, status.st_mode & 0o7777)
        out.write(content)
    sync_path(path)
