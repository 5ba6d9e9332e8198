"""
The image of the federation agent: Debian's Python, the packages that the agent imports, and Hanse's own packages.

The image is built from the files of the release, so both always have the same version.
"""

from collections.abc import Iterator, Sequence
from pathlib import Path

from cluster.settings import FEDERATION_AGENT_IMAGE
from provisioner.bundle.contents import LOADED_LIBRARIES, PYTHON
from provisioner.bundle.debian_root import DebianRoot
from provisioner.bundle.images import Image, ImageFile

MODULES = (
    "_cffi_backend*.so", "_yaml", "aiohappyeyeballs", "aiohttp", "aiosignal", "attr", "attrs", "cryptography",
    "frozenlist", "idna", "jwt", "msgspec", "multidict", "orjson", "propcache", "python_socks", "tzdata", "yaml",
    "yarl",
)  # fmt: skip
"""Patterns for the packages in site-packages that the agent imports. uvloop would be a sixth of the image."""
OWN_PACKAGES = ("cluster", "federation")
USER = 65532
_CODE = frozenset({".py", ".pyc", ".so"})
_TMPDIR = "TMPDIR=/dev/shm"
"""For the lists of backups that it reads. The root is read-only, and `kubectl drain` refuses a Pod with an emptyDir."""
_CA_FILE = "etc/ssl/certs/ca-certificates.crt"
"""In another distribution, the agent checks whether the bucket protects its versions."""
_WHEEL_LIBRARIES = [name for name in LOADED_LIBRARIES if not name.startswith(("libnftables", "libnss"))]


def agent_image(root: DebianRoot, site_packages: Sequence[Path]) -> Image:
    """`site_packages` are the directories with the release's Python packages."""
    python, modules = root.program(f"python{PYTHON}"), dict(root.standard_library())
    extensions = (content for name, content in modules.items() if name.endswith(".so"))
    haproxy = root.program("haproxy")  # for the Service gateway
    libraries = root.libraries_for([python, haproxy, *extensions], _WHEEL_LIBRARIES)
    return Image(
        name=FEDERATION_AGENT_IMAGE,
        files=(
            ImageFile("usr/bin/python3", python, 0o755),
            ImageFile("usr/bin/haproxy", haproxy, 0o755),
            *(ImageFile(f"usr/lib/python{PYTHON}/{name}", content) for name, content in modules.items()),
            *(ImageFile(f"lib/{root.architecture.triplet}/{name}", data, 0o755) for name, data in libraries.items()),
            ImageFile(root.architecture.loader.lstrip("/"), root.loader(), 0o755),
            *package_files(site_packages),
            ImageFile(_CA_FILE, root.ca_certificates()),
            ImageFile("etc/passwd", f"agent:x:{USER}:{USER}:agent:/:/sbin/nologin\n".encode()),
            ImageFile("etc/group", f"agent:x:{USER}:\n".encode()),
            ImageFile("etc/nsswitch.conf", b"hosts: files dns\n"),
        ),
        directories=(("tmp", 0o1777),),
        entrypoint=("/usr/bin/python3", "-m", "federation.agent"),
        environment=(
            "PATH=/usr/bin",
            "PYTHONPATH=/opt/agent",
            "PYTHONDONTWRITEBYTECODE=1",
            f"SSL_CERT_FILE=/{_CA_FILE}",
            _TMPDIR,
        ),
        architecture=root.architecture,
    )


def package_files(directories: Sequence[Path]) -> Iterator[ImageFile]:
    for pattern in (*MODULES, *OWN_PACKAGES):
        matches = sorted(path for directory in directories for path in directory.glob(pattern))
        if not matches:
            raise FileNotFoundError(f"the release has no {pattern}, which the agent's image needs")
        for top in matches:
            for path in sorted(top.rglob("*")) if top.is_dir() else (top,):
                if path.is_file() and (path.suffix in _CODE or pattern in (*OWN_PACKAGES, "tzdata")):
                    yield ImageFile(f"opt/agent/{path.relative_to(top.parent)}", path.read_bytes())
