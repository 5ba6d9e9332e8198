"""The part of a cluster's state that the autoscaler on the masters gets: what adding and removing workers needs."""

import base64
import json
import zlib
from collections.abc import Mapping
from fnmatch import fnmatchcase

from inventory.model import ClusterSpec
from provisioner.actions.autoscaler import credentials
from provisioner.errors import ProvisionError
from provisioner.machines.ssh_keys import ensure_operator_key
from provisioner.operation_record import without_runs
from provisioner.sharing import archive, replicas
from provisioner.sharing.archive import Files
from provisioner.state import ClusterHome
from provisioner.transports.host_keys import pins_of

PROGRAM = "autoscaler/program"
"""The digest of the program that may act on this state."""
SSH_KEY = "autoscaler/ssh/id_ed25519"
"""The autoscaler's key in an operator's state. It opens the machines that it creates, and its state on the masters."""

_DELEGATED = (
    *(archive.RECORD, "changing.json", "journal", "known_hosts", "laid_down.json", "release.json"),
    *("files/logs/*", "files/settings/*", "release-contents/*", "ssh/*", credentials.FILE, PROGRAM),
    # Masters have these anyway.
    *("pki/ca.key", "pki/*ca.crt", "pki/etcd/ca.crl", "pki/encryption.yaml"),
)


def delegated_files(home: ClusterHome) -> dict[str, bytes]:
    record = home.read_record()
    members = {f"pki/hosts/{member.name}" for member in record.pools.members} if record else set()
    return {
        name: content
        for name, content in without_runs(archive.read_files(home)).items()
        if "/".join(name.split("/")[:3]) in members or any(fnmatchcase(name, pattern) for pattern in _DELEGATED)
    }


def for_masters(home: ClusterHome, spec: ClusterSpec) -> dict[str, bytes]:
    """Adapt an operator's files: masters have their own SSH key and no AWS profile, and use private addresses."""
    files = {name: content for name, content in delegated_files(home).items() if not name.startswith("ssh/")}
    files["ssh/id_ed25519.pub"] = f"{ensure_operator_key(home.path / SSH_KEY)}\n".encode()
    files["ssh/id_ed25519"] = (home.path / SSH_KEY).read_bytes()
    files["ssh/operator.pub"] = f"{ensure_operator_key(home.ssh_key)}\n".encode()
    record, known = json.loads(files[archive.RECORD]), files["known_hosts"].decode()
    record["cloud"]["profile"] = ""
    public = [host for host in spec.hosts if host.reached_at != host.address]
    pins = [f"{host.address} {' '.join(pin)}\n" for host in public for pin in pins_of(known, host.reached_at)]
    return {**files, archive.RECORD: json.dumps(record).encode(), "known_hosts": "".join([*pins, known]).encode()}


def pack(files: Files) -> bytes:
    return zlib.compress(json.dumps({name: base64.b64encode(files[name]).decode() for name in sorted(files)}).encode())


def unpack(content: bytes) -> dict[str, bytes]:
    """Raises ProvisionError for damaged content. Paths outside the state directory are left out."""
    try:
        encoded: Mapping[str, str] = json.loads(zlib.decompress(content))
        return {name: base64.b64decode(text) for name, text in encoded.items() if archive.is_portable(name)}
    except (zlib.error, ValueError, TypeError, AttributeError) as error:
        raise damaged_state(str(error)) from error


def damaged_state(why: str) -> ProvisionError:
    return ProvisionError(
        "the node autoscaler's state on the masters is invalid",
        why=why,
        next_step=f"Find out who changed {replicas.DIRECTORY / replicas.FILE} on the masters, then delete it on all.",
    )
