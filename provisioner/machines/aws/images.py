"""Find the official Debian and Ubuntu images on AWS. Read-only."""

import re
from collections.abc import Mapping
from typing import Any

from provisioner.errors import InventoryError
from provisioner.machines.aws.session import Session, every, translate_errors

DEBIAN, CANONICAL = "136693071363", "099720109477"
"""The accounts that publish the images in the partition `aws`."""
_PUBLISHED = {
    "debian": (DEBIAN, "debian-{version}-{architecture}-*"),
    "ubuntu": (CANONICAL, "ubuntu/images/hvm-ssd*/ubuntu-*-{version}-{architecture}-server-*"),
}
_NAME = re.compile(r"(debian|ubuntu)-([0-9.]+)")
_ADVICE = "Specify --image debian-13, debian-12, ubuntu-24.04, or the ID of an AMI in this region."


def is_image_id(image: str) -> bool:
    return image.startswith("ami-")


def find_image(session: Session, image_id: str) -> Mapping[str, Any] | None:
    """Return the image, or None if it does not exist or was deregistered. Raises CloudError."""
    # A filter, because a query by ID fails in several ways if there is no such image.
    wanted = [{"Name": "image-id", "Values": [image_id]}, {"Name": "state", "Values": ["available"]}]
    with translate_errors("list images"):
        images = every(session.ec2, "describe_images", "Images", Filters=wanted, IncludeDeprecated=True)
    return images[0] if images else None


def require_image(session: Session, image_id: str) -> Mapping[str, Any]:
    """Return the image. Raises InventoryError if it does not exist, and CloudError."""
    if (image := find_image(session, image_id)) is None:
        raise InventoryError(
            f"the image {image_id} is not available in {session.region}",
            why="it belongs to another region or account, or its owner deregistered it",
            next_step=_ADVICE,
        )
    return image


def newest_image(session: Session, name: str, architecture: str) -> Mapping[str, Any]:
    """Return the newest official image for a name such as debian-13. Raises InventoryError, CloudError."""
    images: list[Any] = []
    if (match := _NAME.fullmatch(name)) and session.ec2.meta.partition == "aws":
        owner, pattern = _PUBLISHED[match[1]]
        wanted = [
            {"Name": "name", "Values": [pattern.format(version=match[2], architecture=architecture)]},
            {"Name": "state", "Values": ["available"]},
        ]
        with translate_errors("list images"):
            images = every(session.ec2, "describe_images", "Images", Owners=[owner], Filters=wanted)
    if not images:
        raise InventoryError(
            f"the image {name} is not available in {session.region}",
            why=f"no official {architecture} image has that name",
            next_step=_ADVICE,
        )
    newest: Mapping[str, Any] = max(images, key=lambda image: str(image["CreationDate"]))
    return newest


def user_of(image: Mapping[str, Any]) -> str:
    """Return the SSH user. An image counts as Debian unless its owner, name or description says Ubuntu."""
    text = f"{image.get('Name', '')} {image.get('Description', '')}".lower()
    return "ubuntu" if image.get("OwnerId") == CANONICAL or "ubuntu" in text else "admin"
