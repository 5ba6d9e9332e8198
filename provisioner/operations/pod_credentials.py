"""
Read the API credentials of a host's Pods: the CA bundle they trust and the key that signed their tokens.

They are read from the kubelet's projected volumes. Only key IDs leave the host, never tokens.
"""

import json
from collections.abc import Collection
from dataclasses import dataclass

from provisioner.errors import HostUnfitError
from provisioner.transports.base import Transport

_SCRIPT = r"""
import base64, glob, hashlib, json, os
volumes = []
for folder in glob.glob("/var/lib/kubelet/pods/*/volumes/kubernetes.io~projected/*"):
    try:
        with open(os.path.join(folder, "token")) as file:
            head = file.read().split(".")[0]
        with open(os.path.join(folder, "ca.crt"), "rb") as file:
            ca = hashlib.sha256(file.read()).hexdigest()
        kid = json.loads(base64.urlsafe_b64decode(head + "=" * (-len(head) % 4))).get("kid", "")
    except (OSError, ValueError):
        continue  # not a token volume, or the Pod is being deleted
    volumes.append({"pod": folder.split("/")[5], "ca": ca, "kid": kid})
print(json.dumps(volumes))
"""


@dataclass(frozen=True, slots=True)
class PodCredentials:
    pod: str
    """The Pod's UID."""
    authorities: str
    """SHA-256 of the bundle it trusts, hexadecimal."""
    key_id: str
    """`kid` of its token."""


async def read_pod_credentials(transport: Transport) -> list[PodCredentials]:
    """Read the credentials of every Pod with a token volume, including finished Pods. Raises HostUnfitError."""
    result = await transport.run(["python3", "-I", "-"], stdin=_SCRIPT.encode())
    try:
        reported = json.loads(result.stdout)
    except ValueError:
        raise HostUnfitError(
            "cannot read the Pods' ServiceAccount credentials",
            why=result.failure,
            next_step="Check Python on the host (`python3 --version`), then run again.",
            host=transport.host,
        ) from None
    return [PodCredentials(entry["pod"], entry["ca"], entry["kid"]) for entry in reported]


def with_outdated_bundle(
    credentials: Collection[PodCredentials], running: Collection[str], authorities: str
) -> list[str]:
    """Return the UIDs of running Pods that do not have this CA bundle yet. Pure."""
    return sorted({entry.pod for entry in credentials if entry.pod in running and entry.authorities != authorities})


def signed_by(credentials: Collection[PodCredentials], running: Collection[str], key_ids: Collection[str]) -> list[str]:
    """Return the UIDs of running Pods whose token was signed by one of these keys. Pure."""
    return sorted({entry.pod for entry in credentials if entry.pod in running and entry.key_id in key_ids})
