"""The container images that every node has: the pause image of sandboxes, and a web server with a shell and curl."""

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
    busybox, catatonit, curl = map(root.program, ("busybox", "catatonit", "curl"))
    pause = Image(
        name="hanse.local/pause:1",
        files=(ImageFile("pause", catatonit, 0o755),),
        entrypoint=("/pause", "-P"),
        architecture=root.architecture,
    )
    libraries = root.libraries_for([busybox, curl], ["libgcc_s.so.1"])
    web = Image(
        name="hanse.local/web:1",
        files=(
            ImageFile("bin/busybox", busybox, 0o755),
            *(ImageFile(f"bin/{name}", link="busybox") for name in busybox_applets(busybox) if name != "busybox"),
            # As process 1, httpd would ignore SIGTERM. catatonit forwards the signal.
            ImageFile("bin/catatonit", catatonit, 0o755),
            ImageFile("bin/curl", curl, 0o755),
            *(ImageFile(f"lib/{name}", content, 0o755) for name, content in libraries.items()),
            ImageFile(root.architecture.loader.lstrip("/"), root.loader(), 0o755),
            ImageFile("etc/passwd", b"root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/:/bin/false\n"),
            ImageFile("etc/group", b"root:x:0:\nnobody:x:65534:\n"),
            ImageFile("etc/nsswitch.conf", b"hosts: files dns\n"),
            ImageFile("www/cgi-bin/index.cgi", _WEB_PAGE.encode(), 0o755),
        ),
        directories=(("root", 0o700), ("tmp", 0o1777), ("var/log", 0o755)),
        entrypoint=("/bin/catatonit", "--", "/bin/busybox", "httpd", "-f", "-p", "80", "-h", "/www"),
        environment=("PATH=/bin",),
        ports=("80/tcp",),
        architecture=root.architecture,
    )
    return (pause, web)


def busybox_applets(busybox: bytes) -> list[str]:
    """Read the sorted table of command names from the program, which may not be able to run on this machine."""
    start = busybox.index(_FIRST_APPLETS)
    return busybox[start : busybox.index(b"\0\0", start)].decode().split("\0")
