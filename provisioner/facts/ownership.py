"""
Decide whether a host may be managed with the local state, or belongs to another cluster or installation.

`phases.connect` calls `require_own_host` before it hands out a connection, so no command can reach a foreign host.
The query needs a POSIX shell only and writes nothing. See decisions/0015-foreign-hosts-are-never-changed.md.
"""

import hashlib
import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from cluster.pki import catalogue
from provisioner.errors import HostUnfitError, ProvisionError
from provisioner.state import ClusterHome
from provisioner.transports.base import Transport


@dataclass(frozen=True, slots=True)
class Installer:
    """Another Kubernetes installer: the paths that reveal it, and the command that uninstalls it."""

    name: str
    paths: tuple[str, ...]
    uninstall: str

    @property
    def check_id(self) -> str:
        return f"remains.{self.name.lower()}"


INSTALLERS = (
    Installer(
        "kubeadm",
        (
            "/etc/kubernetes/manifests",
            "/etc/kubernetes/kubelet.conf",
            "/var/lib/kubelet/kubeadm-flags.env",
            "/var/lib/kubelet/config.yaml",
        ),
        "kubeadm reset",
    ),
    Installer("k3s", ("/etc/rancher/k3s", "/var/lib/rancher/k3s"), "k3s-uninstall.sh"),
    Installer("RKE2", ("/etc/rancher/rke2", "/var/lib/rancher/rke2"), "rke2-uninstall.sh"),
    Installer("k0s", ("/etc/k0s", "/var/lib/k0s"), "k0s reset"),
    Installer("MicroK8s", ("/var/snap/microk8s",), "snap remove --purge microk8s"),
)

_PKI = "/etc/kubernetes/pki"
_AUTHORITY_FILES = tuple(f"{entry.path}.crt" for entry in catalogue.AUTHORITIES)
_PEM = re.compile(r"-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----")
# `read` skips a last line that has no newline, so a truncated file yields no wrong value. The encryption key stays on
# the host: only its hash is printed.
SCRIPT = r"""
root=$1; shift
pki=$root/etc/kubernetes/pki
[ -d "$root/var/lib/hanse/files" ] && echo "@installed"
for path; do
    for entry in "$root$path"/*; do break; done
    if [ -f "$root$path" ] || [ -e "$entry" ]; then echo "@path $path"; fi
done
[ -f "$root/etc/kubernetes/kubelet.conf" ] && while read -r key value; do
    [ "$key" = current-context: ] && echo "@name $value"
done < "$root/etc/kubernetes/kubelet.conf"
[ -f "$pki/encryption.yaml" ] && while read -r _ key _ _ secret; do
    if [ "$key" = "{name:" ]; then echo "@key $(printf %s "${secret%?}" | sha256sum)"; break; fi
done < "$pki/encryption.yaml"
for file in "$pki"/*.crt "$pki"/etcd/*.crt; do
    [ -f "$file" ] || continue
    echo "@certificate ${file#"$pki"/}"
    cat "$file" || exit
    echo
done
exit 0
"""
"""Arguments: the root directory (empty for /), then the paths to look for."""
SCRIPT_PATHS = tuple(path for installer in INSTALLERS for path in installer.paths)


class ForeignHostError(HostUnfitError):
    """The host belongs to another cluster or installation. `check_id` names the matching preflight check."""

    check_id = "cluster.identity"


@dataclass(frozen=True, kw_only=True, slots=True)
class HostIdentity:
    """The evidence on a host of which cluster it belongs to. Damaged files are omitted, so that a run repairs them."""

    installed: bool = False
    """Hanse has written files on the host."""
    paths: frozenset[str] = frozenset()
    """The paths of `INSTALLERS` that exist and are not empty directories."""
    cluster_name: str = ""
    encryption_key_hash: str = ""
    """SHA-256 of the key that new Secrets are encrypted with."""
    certificates: Mapping[str, tuple[x509.Certificate, ...]] = field(default_factory=dict)
    """By path below /etc/kubernetes/pki."""


@dataclass(frozen=True, slots=True)
class LocalIdentity:
    """The cluster according to the local state. Both generations count while CAs or keys are being rotated."""

    authorities: tuple[x509.Certificate, ...]
    encryption_key_hashes: frozenset[str]


async def require_own_host(transport: Transport, home: ClusterHome, skipped_checks: Collection[str] = ()) -> None:
    """Raise ForeignHostError unless the host is unused or belongs to the cluster in `home`."""
    result = await transport.run(["sh", "-c", SCRIPT, "sh", "", *SCRIPT_PATHS])
    next_step = f"Make sure that root can read {_PKI} on the host, then run again."
    result.checked("cannot determine which cluster the host belongs to", next_step, transport.host, HostUnfitError)
    if error := find_conflict(parse_identity(result.stdout), home, skipped_checks):
        error.host = transport.host
        raise error


def raise_if_foreign(failures: Iterable[ProvisionError]) -> None:
    """Raise the first ForeignHostError. Commands that continue without unreachable hosts must stop for foreign ones."""
    for failure in failures:
        if isinstance(failure, ForeignHostError):
            raise failure


def parse_identity(output: str) -> HostIdentity:
    """Parse the output of `SCRIPT`."""
    values: dict[str, list[str]] = {}
    certificates = {}
    for record in f"\n{output}".split("\n@")[1:]:
        header, _, body = record.partition("\n")
        kind, _, value = header.partition(" ")
        values.setdefault(kind, []).append(value)
        if kind == "certificate":
            certificates[value] = _intact_certificates(body)
    return HostIdentity(
        installed="installed" in values,
        paths=frozenset(values.get("path", ())),
        cluster_name=values.get("name", [""])[0],
        encryption_key_hash=values.get("key", [""])[0].partition(" ")[0],
        certificates=certificates,
    )


def read_local_identity(pki: Path) -> LocalIdentity:
    """Read the CAs and the encryption keys of the local state. Raises ProvisionError for a damaged CA certificate."""
    authorities: list[x509.Certificate] = []
    for folder in (pki, *pki.glob("rotation/*/")):
        for path in (folder / name for name in _AUTHORITY_FILES if (folder / name).exists()):
            certificates = _intact_certificates(path.read_text(errors="replace"))
            if not certificates:
                raise ProvisionError(
                    f"cannot use the CA {path}",
                    why="the file contains no valid certificate",
                    next_step="Restore the certificate from a backup of the cluster's folder.",
                )
            authorities += certificates
    keys = [key for path in pki.glob("encryption*.yaml") for key in re.findall(rb"[\w+/]{22,}=*", path.read_bytes())]
    return LocalIdentity(tuple(authorities), frozenset(hashlib.sha256(key).hexdigest() for key in keys))


def find_conflict(
    host: HostIdentity, home: ClusterHome, skipped_checks: Collection[str] = ()
) -> ForeignHostError | None:
    """Return the reason why the host must not be changed. Reads the local state only if the host has an identity."""
    if not host.installed and (error := _other_installer(host, skipped_checks)):
        return error
    if not any(host.certificates.values()) and not host.encryption_key_hash:
        return None
    local = read_local_identity(home.pki)
    why = _certificate_mismatch(host, local, home)
    if not why and host.installed and host.cluster_name not in ("", home.name):
        why = f"it is a node of cluster {host.cluster_name}, not of {home.name}"
    if not why and host.encryption_key_hash not in ("", *local.encryption_key_hashes):
        why = f"it encrypts Secrets with a key that is not in {home.pki}"
    if not why:
        return None
    if not host.installed:
        return ForeignHostError(
            "the host belongs to another Kubernetes installation",
            why=why,
            next_step="Nothing was changed on it. Use another host, or uninstall it and delete /etc/kubernetes.",
        )
    name = host.cluster_name or home.name
    return ForeignHostError(
        "the host belongs to another cluster",
        why=why,
        next_step=f"Nothing was changed on it. To manage that {home.kind} from here, copy its current state to "
        f"{home.path.with_name(name)} with `provision state import` or `provision state attach`, or set HANSE_HOME. "
        "If the state is lost, use `provision adopt`. To reuse the host, remove it from that "
        f"{home.kind} first, or reinstall its operating system.",
    )


def _other_installer(host: HostIdentity, skipped_checks: Collection[str]) -> ForeignHostError | None:
    for installer in INSTALLERS:
        leftovers = [path for path in installer.paths if path in host.paths]
        if leftovers and installer.check_id not in skipped_checks:
            error = ForeignHostError(
                f"the host has a {installer.name} installation",
                why=f"{installer.name} created {leftovers[0]}",
                next_step="Nothing was changed on it. Use another host, or, if that installation is no longer needed, "
                f"run `{installer.uninstall}` on the host and delete {leftovers[0]}.",
            )
            error.check_id = installer.check_id
            return error
    return None


def _certificate_mismatch(host: HostIdentity, local: LocalIdentity, home: ClusterHome) -> str:
    """Compare public keys, so that a CA certificate may be renewed with the same key."""
    known = {_public_key(authority) for authority in local.authorities}
    authorities = [(name, certificate) for name in _AUTHORITY_FILES for certificate in host.certificates.get(name, ())]
    state = f"the state in {home.path}" if known else f"this machine, which has no CA in {home.pki}"
    for name, authority in authorities:
        if _public_key(authority) not in known:
            created = f"{authority.not_valid_before_utc:%Y-%m-%d %H:%M} UTC"
            return f"the CA in its {_PKI}/{name} (valid since {created}) is unknown to {state}"
    leaves = [certificate for certificates in host.certificates.values() for certificate in certificates]
    if not authorities and leaves and not any(_is_issued_by(leaf, ca) for leaf in leaves for ca in local.authorities):
        return f"the certificates in its {_PKI} were issued by a CA that is unknown to {state}"
    return ""


def _intact_certificates(text: str) -> tuple[x509.Certificate, ...]:
    certificates = []
    for block in _PEM.findall(text):
        try:
            certificate = x509.load_pem_x509_certificate(block.encode())
            _public_key(certificate)
        except (ValueError, UnsupportedAlgorithm):
            continue
        certificates.append(certificate)
    return tuple(certificates)


def _public_key(certificate: x509.Certificate) -> bytes:
    return certificate.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)


def _is_issued_by(certificate: x509.Certificate, authority: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(authority)
    except (ValueError, TypeError, InvalidSignature):
        return False
    return True
