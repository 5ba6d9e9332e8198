"""Create a cluster with the operator's own CA instead of a generated one."""

from pathlib import Path

from cryptography import x509

from cluster.clock import utc_now
from cluster.pki.authority import Authority, PkiError, load_authority
from cluster.process.atomic_file import write_atomically
from inventory.settings.host_file import stored_name
from provisioner.errors import InventoryError
from provisioner.phases.settings.files import local_path, read_file, unusable
from provisioner.run import Run
from provisioner.state import ClusterHome


def check_own_ca(run: Run) -> Authority | None:
    """
    Return the operator's CA if it is still to be installed. Its key is not read after that.

    Raises:
        InventoryError: The CA is unusable, or the cluster already has another one.
    """
    own, current = run.spec.settings.ca, run.home.pki / "ca.crt"
    if own is None:
        return None
    path = local_path(run.spec, own.certificate)
    if current.exists():
        supplied = (run.operator_files or {}).get(stored_name(own.certificate))
        trusted = x509.load_pem_x509_certificates(current.read_bytes())
        if supplied and not set(x509.load_pem_x509_certificates(supplied)).intersection(trusted):
            raise InventoryError(
                f"cluster {run.spec.name} cannot change its CA",
                why=f"control_plane.ca applies only to a new cluster, and {path} is not this cluster's CA",
                next_step="Remove control_plane.ca; the cluster keeps its current CA.",
            )
        return None
    try:
        authority = load_authority(read_file(path), read_file(local_path(run.spec, own.key)))
    except PkiError as error:
        raise unusable(path, str(error), "Correct control_plane.ca") from error
    certificate = authority.certificate
    if not certificate.not_valid_before_utc <= utc_now() < certificate.not_valid_after_utc:
        raise unusable(path, "the certificate has expired or is not valid yet", "Specify a valid CA")
    return authority


def install_own_ca(run: Run) -> None:
    """Store the operator's CA as the cluster's. A chain above it is left out, so that it grants no access."""
    if authority := check_own_ca(run):
        _write(run.home, authority)


def keep_moved_ca(home: ClusterHome, directory: Path) -> None:
    """Store the CA of a federation that moves to hosts, because its agents trust no other. Raises InventoryError."""
    certificate, current = read_file(directory / "ca.crt"), home.pki / "ca.crt"
    try:
        authority = load_authority(certificate, read_file(directory / "ca.key"))
    except PkiError as error:
        raise unusable(directory / "ca.crt", str(error), "Restore the federation's directory") from error
    if not current.exists():
        _write(home, authority)
    elif current.read_bytes() != authority.certificate_pem:
        raise InventoryError(
            f"another federation {home.name} has hosts",
            why=f"{current} is not the CA of the federation that is to move",
            next_step=f"If it is no longer needed, run `provision destroy --federation {home.name}`.",
        )


def _write(home: ClusterHome, authority: Authority) -> None:
    home.pki.mkdir(mode=0o700, parents=True, exist_ok=True)
    write_atomically(home.pki / "ca.key", authority.key_pem, mode=0o600)
    write_atomically(home.pki / "ca.crt", authority.certificate_pem, mode=0o644)
