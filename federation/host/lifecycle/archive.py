"""
The backup file of a federation on this host: a tar archive of its store, keys and configuration.

It is compressed and encrypted like an etcd snapshot. A file that begins with gzip's header is not encrypted.
"""

import dataclasses
import json
import shutil
import tarfile
import tempfile
import zlib
from pathlib import Path

from cluster.clock import utc_now
from cluster.process.atomic_file import rename_durably
from cluster.snapshots import seal
from cluster.snapshots.store_file import copy_files, seal_copy
from cluster.stored_formats import NewerFormatError
from federation.errors import FederateError, WrongInputError
from federation.host.home import FederationConfig, Home, read_config
from federation.host.lifecycle import backup_key

STORE, CONFIG, ORIGIN = "store.db", "federation.json", "origin.json"
KEYS = ("tokens.csv", "pki/ca.crt", "pki/ca.key", "pki/sa.key", "pki/sa.pub")
"""Files in the state directory. `init` derives the serving certificate and the kubeconfigs from them."""
OPTIONAL_KEYS = ("dns.key", "dns-credentials", "dns-transfer.key")
_GZIP = b"\x1f\x8b"


@dataclasses.dataclass(frozen=True, slots=True)
class Unpacked:
    folder: Path
    config: FederationConfig
    key: bytes = dataclasses.field(repr=False)
    """Empty if the file was not encrypted."""


def pack(home: Home, config: FederationConfig, target: Path) -> None:
    """
    Write the encrypted archive, readable only by its owner. Raises OSError or WrongInputError.

    The target may be on a shared disk, so the unencrypted files are collected in the state directory.
    """
    public = seal.public_key(backup_key.ensure_key(home))
    with (
        tempfile.TemporaryDirectory(dir=home.path, prefix=".backup.") as private,
        tempfile.TemporaryDirectory(dir=target.parent, prefix=f".{target.name}.") as scratch,
    ):
        store, origin, plain = (Path(private, name) for name in (STORE, ORIGIN, "archive"))
        copy_files(Path(config.data_dir) / STORE, store)
        label = seal.SnapshotLabel(home.name, seal_copy(store), objects=0, taken=f"{utc_now():%Y-%m-%dT%H:%M:%SZ}")
        origin.write_text(json.dumps({"home": str(home.path)}))
        with tarfile.open(plain, "w", dereference=True) as archive:
            for name in (CONFIG, *KEYS, *(key for key in OPTIONAL_KEYS if (home.path / key).exists())):
                archive.add(home.path / name, name)
            archive.add(origin, ORIGIN)
            archive.add(store, STORE)
        (partial := Path(scratch, "archive")).touch(mode=0o600)
        with plain.open("rb") as source, partial.open("wb") as file:
            file.writelines(seal.sealed(iter(lambda: source.read(seal.PIECE), b""), public, label))
        rename_durably(partial, target)


def _open_archive(home: Home, source: Path, folder: Path, key_file: Path | None) -> tuple[tarfile.TarFile, bytes]:
    """Return the archive, which is decrypted into the folder, and its key."""
    with source.open("rb") as file:
        beginning = file.read(len(seal.MAGIC))
    if beginning.startswith(_GZIP):
        return tarfile.open(source, "r:gz"), b""
    if not beginning.startswith(seal.MAGIC.rpartition(b"-")[0]):
        raise ValueError("it does not begin like one")
    key = backup_key.read_key(key_file := key_file or backup_key.key_file(home))
    try:
        with (folder / "archive").open("wb") as file:
            file.writelines(seal.opened(source, key))
    except NewerFormatError as newer:
        raise FederateError(newer.what, why=newer.why, next_step=newer.next_step) from newer
    except seal.SealError as error:
        raise WrongInputError(
            f"{source} is not a usable backup",
            why=f"it is damaged, or {key_file} is not its key",
            next_step="Give its key with --key-file, or specify another backup. Nothing was changed.",
        ) from error
    return tarfile.open(folder / "archive", "r:"), key


def unpack(home: Home, source: Path, folder: Path, key_file: Path | None = None) -> Unpacked:
    """Extract the known files into a private directory and verify them. Raises WrongInputError or FederateError."""
    try:
        archive, key = _open_archive(home, source, folder, key_file)
        with archive:
            for member in archive:
                content = archive.extractfile(member) if member.isfile() else None
                if content is not None and member.name in (STORE, CONFIG, ORIGIN, *KEYS, *OPTIONAL_KEYS):
                    (folder / member.name).parent.mkdir(exist_ok=True)
                    with (folder / member.name).open("wb") as file:
                        shutil.copyfileobj(content, file)
            while archive.fileobj.read(1 << 20):
                continue  # gzip verifies its checksum at the end
        if missing := [name for name in (STORE, CONFIG, ORIGIN, *KEYS) if not (folder / name).exists()]:
            raise ValueError(f"it lacks {', '.join(missing)}")
        seal_copy(folder / STORE)
        origin = Path(json.loads((folder / ORIGIN).read_text())["home"])
    except (OSError, EOFError, ValueError, KeyError, TypeError, tarfile.TarError, zlib.error) as error:
        raise WrongInputError(
            f"{source} is not a usable backup",
            why=str(error),
            next_step="Specify a file that `federate backup` wrote. Nothing was changed.",
        ) from error
    config = read_config(folder / CONFIG)
    if config is None or config.name != home.name:
        raise WrongInputError(
            f"{source} is not a backup of federation {home.name}",
            why=f"it was taken from federation {config.name if config else 'unknown'}",
            next_step="Specify that name. Nothing was changed.",
        )
    data = Path(config.data_dir)
    if data.is_relative_to(origin):  # the state directory may be elsewhere on this host
        config = dataclasses.replace(config, data_dir=str(home.path / data.relative_to(origin)))
    return Unpacked(folder, config, key)
