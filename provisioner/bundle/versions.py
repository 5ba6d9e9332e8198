"""The versions of the components in a release."""

from collections.abc import Mapping
from typing import Any, NamedTuple

from provisioner.bundle.contents import PYTHON
from provisioner.bundle.debian.versions import upstream_version

_PACKAGES = {
    "etcd": "etcd-server",
    "prometheus": "prometheus",
    "bird": "bird2",
    "containerd": "containerd",
    "runc": "runc",
    "cni_plugins": "containernetworking-plugins",
    "haproxy": "haproxy",
    "nftables": "nftables",
    "python": f"python{PYTHON}-minimal",
}


class ReleaseVersions(NamedTuple):
    """Upstream versions such as 3.5.30. A version is empty if it is unknown or the release lacks the component."""

    kubernetes: str = ""
    """The newest version that the release serves."""
    etcd: str = ""
    prometheus: str = ""
    bird: str = ""
    containerd: str = ""
    runc: str = ""
    cni_plugins: str = ""
    haproxy: str = ""
    nftables: str = ""
    python: str = ""
    hanse_version: str = ""
    """The version of Hanse that built the release."""

    def at_most(self, kubernetes: str) -> str:
        """Return this minor version of Kubernetes, or the release's newest one if that is older."""
        major, minor = min(minor_of(kubernetes), minor_of(self.kubernetes or kubernetes))
        return f"{major}.{minor}"

    def __str__(self) -> str:
        return f"Kubernetes {self.kubernetes or 'unknown'}, etcd {self.etcd or 'unknown'}"


UNKNOWN_VERSIONS = ReleaseVersions()


def versions_in(release: Mapping[str, Any], packages: Mapping[str, str]) -> ReleaseVersions:
    """Read the versions from the content of a release's release.json and packages.json."""
    versions = {component: upstream_version(packages.get(package, "")) for component, package in _PACKAGES.items()}
    return ReleaseVersions(
        str(release.get("kubernetes", "")), **versions, hanse_version=str(release.get("version", ""))
    )


def minor_of(version: str) -> tuple[int, int]:
    """Return (3, 5) for 3.5.16. Raise ValueError if the string is not a version."""
    major, minor = version.split(".")[:2]
    return int(major), int(minor)
