"""The backup file of a federation on this host: a compressed tar archive of its store, keys and configuration."""

import dataclasses
import json
import shutil
import tarfile
import tempfile
import zlib
from pathlib import Path

from cluster.process.atomic_file import rename_durably
from cluster.snapshots.store_file import copy_files, seal_copy
from federation.errors import WrongInputError
from federation.host.home import FederationConfig, Home, read_config

STORE, CONFIG, ORIGIN = "store.db", "federation.json", "origin.json"
KEYS = ("tokens.csv", "pki/ca.crt", "pki/ca.key", "pki/sa.key", "pki/sa.pub")
"""Files in the state directory. `init` derives the serving certificate and the kubeconfigs from them."""
OPTIONAL_KEYS = ("dns.key", "dns-credentials", "dns-transfer.key")


@dataclasses.dataclass(frozen=True, slots=True)
class Unpacked:
    folder: Path
    config: FederationConfig


def pack(home: Home, config: FederationConfig, target: Path) -> int:
    """Write the archive, readable only by its owner, and return the store's revision. Raises OSError."""
    with tempfile.TemporaryDirectory(dir=target.parent, prefix=f".{target.name}.") as scratch:
        store, origin, partial = (Path(scratch, name) for name in (STORE, ORIGIN, "archive"))
        copy_files(Path(config.data_dir) / STORE, store)
        revision = seal_copy(store)
        origin.write_text(json.dumps({"home": str(home.path)}))
        partial.touch(mode=0o600)
        with tarfile.open(partial, "w:gz", compresslevel=1, dereference=True) as archive:
            for name in (CONFIG, *KEYS, *(key for key in OPTIONAL_KEYS if (home.path / key).exists())):
                archive.add(home.path / name, name)
            archive.add(origin, ORIGIN)
            archive.add(store, STORE)
        rename_durably(partial, target)
    return revision


def unpack(home: Home, source: Path, folder: Path) -> Unpacked:
    """Extract the known files into a private directory and verify them. Raises WrongInputError or FederateError."""
    try:
        with tarfile.open(source, "r:gz") as archive:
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
    return Unpacked(folder, config)
