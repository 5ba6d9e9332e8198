"""Image names and CPU architectures that are the same on all clouds. Pure."""

from collections.abc import Mapping

from cluster.cli_support.cloud_defaults import DEFAULT_IMAGE
from provisioner.errors import InventoryError

AMD64, ARM64 = "amd64", "arm64"
_ALIASES = {"": DEFAULT_IMAGE, "debian": DEFAULT_IMAGE, "ubuntu": "ubuntu-24.04"}


def image_name(requested: str) -> str:
    """Return the value of --image with the default version filled in."""
    return _ALIASES.get(requested, requested)


def common_architecture(sources: Mapping[str, str]) -> str:
    """
    Return the architecture on which all sources agree, or amd64 if none has one. Raises InventoryError.

    `sources` maps a description, such as an instance type or an image, to its architecture or "".
    """
    known = {source: architecture for source, architecture in sources.items() if architecture}
    architectures = set(known.values()) or {AMD64}
    if len(architectures) > 1 or not architectures <= {AMD64, ARM64}:
        raise InventoryError(
            f"the machines must be either all {AMD64} or all {ARM64}",
            why=", ".join(f"{source} is {architecture}" for source, architecture in known.items()),
            next_step="Specify instance types and an image of one of these architectures.",
        )
    return architectures.pop()
