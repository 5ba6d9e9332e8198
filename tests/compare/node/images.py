"""The images of the life cycle scenarios. Each has its own ID, because a status shows only one name of an image."""

from tests.fakes.oci_images import APPLETS, BUSYBOX, image_archive
from tests.fakes.private_registry import PrivateRegistry

OTHER_IMAGE = "hanse.local/other:1"
NAMED_USER_IMAGE = "hanse.local/named-user:1"
NUMERIC_USER_IMAGE = "hanse.local/numeric-user:1"
NO_COMMAND_IMAGE = "hanse.local/no-command:1"
PULLED_REPOSITORIES = ("public/tagged", "public/untagged", "private/with-secret")


def preloaded_images() -> list[bytes]:
    users = {OTHER_IMAGE: "", NAMED_USER_IMAGE: "nobody", NUMERIC_USER_IMAGE: "1000", NO_COMMAND_IMAGE: ""}
    return [_shell_image(name, user) for name, user in users.items()]


def push_images(registry: PrivateRegistry) -> None:
    for repository in PULLED_REPOSITORIES:
        registry.push(repository, _shell_image(repository), "1", "latest")


def _shell_image(name: str, user: str = "") -> bytes:
    files = {"bin/busybox": BUSYBOX.read_bytes(), "etc/passwd": b"nobody:x:65534:65534::/:\n", "name": name.encode()}
    return image_archive(name, files, links={f"bin/{applet}": "busybox" for applet in APPLETS}, user=user)
