"""The container images that every node has: the pause image, a web server with a shell and curl, and restic."""

from cluster.settings import RESTIC_IMAGE
from provisioner.bundle.debian_root import DebianRoot
from provisioner.bundle.images import Image, ImageFile

_WEB_PAGE = """#!/bin/sh
# Show which Pod served the request.
printf 'Content-Type: text/plain\\r\\n\\r\\n'
printf 'hello from %s\\n' "$(hostname)"
printf 'address %s\\n' "$(hostname -i | cut -d' ' -f1)"
printf 'client %s\\n' "$REMOTE_ADDR"
"""
_FIRST_APPLETS = b"[\0[[\0"


def base_images(root: DebianRoot) -> tuple[Image, ...]:
    pause = Image(
        name="hanse.local/pause:1",
        files=(ImageFile("pause", root.program("catatonit"), 0o755),),
        entrypoint=("/pause", "-P"),
        architecture=root.architecture,
    )
    web = Image(
        name="hanse.local/web:1",
        files=(
            *_shell_with(root, "curl"),
            # As process 1, httpd would ignore SIGTERM. catatonit forwards the signal.
            ImageFile("bin/catatonit", root.program("catatonit"), 0o755),
            ImageFile("www/cgi-bin/index.cgi", _WEB_PAGE.encode(), 0o755),
        ),
        directories=(("root", 0o700), ("tmp", 0o1777), ("var/log", 0o755)),
        entrypoint=("/bin/catatonit", "--", "/bin/busybox", "httpd", "-f", "-p", "80", "-h", "/www"),
        environment=("PATH=/bin",),
        ports=("80/tcp",),
        architecture=root.architecture,
    )
    return (pause, web)


def restic_image(root: DebianRoot) -> Image:
    """Return the image that copies volumes. Like restic's own image, it has restic and BusyBox."""
    return Image(
        name=RESTIC_IMAGE,
        files=(*_shell_with(root, "restic"), ImageFile("etc/ssl/certs/ca-certificates.crt", root.ca_certificates())),
        directories=(("tmp", 0o1777),),
        entrypoint=("/bin/restic",),
        environment=("PATH=/bin",),
        architecture=root.architecture,
    )


def _shell_with(root: DebianRoot, program: str) -> tuple[ImageFile, ...]:
    """Return the files that BusyBox and one other program need."""
    busybox, binary = root.program("busybox"), root.program(program)
    libraries = root.libraries_for([busybox, binary], ["libgcc_s.so.1"])
    return (
        ImageFile("bin/busybox", busybox, 0o755),
        *(ImageFile(f"bin/{name}", link="busybox") for name in busybox_applets(busybox) if name != "busybox"),
        ImageFile(f"bin/{program}", binary, 0o755),
        *(ImageFile(f"lib/{name}", content, 0o755) for name, content in libraries.items()),
        ImageFile(root.architecture.loader.lstrip("/"), root.loader(), 0o755),
        ImageFile("etc/passwd", b"root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/:/bin/false\n"),
        ImageFile("etc/group", b"root:x:0:\nnobody:x:65534:\n"),
        ImageFile("etc/nsswitch.conf", b"hosts: files dns\n"),
    )


def busybox_applets(busybox: bytes) -> list[str]:
    """Read the sorted table of command names from the program, which may not be able to run on this machine."""
    start = busybox.index(_FIRST_APPLETS)
    return busybox[start : busybox.index(b"\0\0", start)].decode().split("\0")
