"""Choose the Debian mirror: $HANSE_DEBIAN_MIRROR, else the one that apt uses on Debian, else the public one."""

import os
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from provisioner.bundle.debian.packages import parse_stanzas

MIRROR_VARIABLE = "HANSE_DEBIAN_MIRROR"
SECURITY_MIRROR_VARIABLE = "HANSE_DEBIAN_SECURITY_MIRROR"
PUBLIC_MIRROR = "http://deb.debian.org/debian"
"""Plain HTTP, as in apt's defaults: every file is verified by a checksum or a signature."""
SNAPSHOTS_VARIABLE = "HANSE_DEBIAN_SNAPSHOTS"
PUBLIC_SNAPSHOTS = "http://snapshot.debian.org/archive"
SECURITY = "-security"

_ONE_LINE = re.compile(r"deb\s+(?:\[(?P<options>[^]]*)\]\s*)?(?P<uri>\S+)\s+(?P<suite>\S+)\s+(?P<components>[^#]*)")
_PROXY = re.compile(r'^\s*Acquire::https?::Proxy\s+"(https?://[^"]+)"', re.MULTILINE | re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class Mirror:
    archive: str
    security: str
    proxy: str = ""

    def url(self, suite: str, path: str) -> str:
        return f"{self.security if suite.endswith(SECURITY) else self.archive}/{path}"


def find_mirror(environment: Mapping[str, str] = os.environ, root: Path = Path("/")) -> Mirror:
    """`root` is the directory that contains etc/apt."""
    archive, security, proxy = environment.get(MIRROR_VARIABLE, "").rstrip("/"), "", ""
    if not archive and re.search(r'^ID="?debian"?$', _read(root / "etc/os-release"), re.MULTILINE):
        sources = [(uri, suite) for listed, suite in _apt_sources(root) if (uri := _first_url(listed, root))]
        archive = next((uri for uri, suite in sources if "-" not in suite), "")
        security = next((uri for uri, suite in sources if suite.endswith(SECURITY)), "")
        settings = (root / "etc/apt/apt.conf", *sorted((root / "etc/apt/apt.conf.d").glob("*")))
        proxy = next(iter(_PROXY.findall("\n".join(map(_read, settings)))), "")
    archive = archive or PUBLIC_MIRROR
    security = environment.get(SECURITY_MIRROR_VARIABLE, "").rstrip("/") or security or archive + SECURITY
    return Mirror(archive, security, proxy)


def find_snapshot(timestamp: str, proxy: str, environment: Mapping[str, str] = os.environ) -> Mirror:
    """Return Debian's archives as they were at a time such as 20260102T030405Z."""
    base = environment.get(SNAPSHOTS_VARIABLE, "").rstrip("/") or PUBLIC_SNAPSHOTS
    return Mirror(f"{base}/debian/{timestamp}", f"{base}/debian{SECURITY}/{timestamp}", proxy)


def _apt_sources(root: Path) -> Iterator[tuple[str, str]]:
    """Yield the URI and suite of Debian's own sources. Third-party repositories are signed by other keys."""
    directory = root / "etc/apt/sources.list.d"
    others = sorted(directory.glob("*"), key=lambda path: (not path.name.startswith("debian"), path.name))
    for path in (root / "etc/apt/sources.list", *others):
        if path.suffix == ".list":
            for line in _read(path).splitlines():
                match = _ONE_LINE.match(line.strip())
                key = re.search(r"signed-by=(\S+)", match["options"] or "") if match else None
                if match and _is_debian(match["components"], key[1] if key else ""):
                    yield match["uri"], match["suite"]
        elif path.suffix == ".sources":
            for stanza in parse_stanzas(_read(path)):
                enabled = stanza.get("enabled", "yes") != "no" and "deb" in stanza.get("types", "").split()
                if enabled and _is_debian(stanza.get("components", ""), stanza.get("signed-by", "")):
                    uris, suites = stanza.get("uris", "").split(), stanza.get("suites", "").split()
                    yield from ((uri, suite) for uri in uris for suite in suites)


def _is_debian(components: str, key: str) -> bool:
    return "main" in components.split() and (not key or "debian-archive" in key)


def _first_url(uri: str, root: Path) -> str:
    """Resolve the mirror lists of Debian's cloud images. Return "" for sources such as cdrom:."""
    if uri.startswith("mirror+file:"):
        lines = _read(root / uri.removeprefix("mirror+file:").lstrip("/")).splitlines()
        uri = next((line.split()[0] for line in lines if line.strip() and not line.startswith("#")), "")
    return uri.rstrip("/") if uri.startswith(("http://", "https://", "file:")) else ""


def _read(path: Path) -> str:
    """apt ignores configuration files that the user cannot read, too."""
    return path.read_text(errors="replace") if path.is_file() and os.access(path, os.R_OK) else ""
