"""Generate a self-signed serving certificate if none is configured. As upstream, it is stored in the root directory."""

from collections.abc import Sequence
from pathlib import Path

from cluster.kubelet.configuration import KubeletSettings


def serving_pair(settings: KubeletSettings, addresses: Sequence[str]) -> tuple[Path, Path]:
    """Paths of the certificate that the kubelet serves with, and of its key. Raises OSError."""
    if settings.tls_cert_file:
        return Path(settings.tls_cert_file), Path(settings.tls_key_file)
    return ensure_serving_pair(Path(settings.root_dir) / "pki", settings.node_name, addresses)


def ensure_serving_pair(directory: Path, node_name: str, addresses: Sequence[str]) -> tuple[Path, Path]:
    """Return the paths of kubelet.crt and kubelet.key, creating them if missing. Raises OSError."""
    certificate, key = directory / "kubelet.crt", directory / "kubelet.key"
    if not (certificate.exists() and key.exists()):
        # Imported lazily: it takes 50 ms, and provisioned nodes do not need it.
        from cluster.pki.self_signed import make_self_signed

        make_self_signed(certificate, key, (node_name, "localhost"), ("127.0.0.1", *addresses))
    return certificate, key
