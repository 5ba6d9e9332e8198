"""Read the package index of a Debian mirror and verify it against Debian's archive signing keys."""

import contextlib
import email.utils
import functools
import hashlib
import lzma
from collections.abc import Callable
from pathlib import Path

import pysequoia

from cluster.clock import utc_now
from cluster.net.urls import without_credentials
from provisioner.bundle.architectures import Architecture
from provisioner.bundle.debian.mirrors import MIRROR_VARIABLE, SECURITY, Mirror
from provisioner.bundle.debian.packages import Package, find_packages, parse_stanzas
from provisioner.bundle.debian.versions import compare_versions
from provisioner.bundle.download import read_url, require_sha256
from provisioner.bundle.errors import DownloadError, FileMissingError

SIGNING_KEYS = Path(__file__).with_name("archive-keys.asc")
"""The public archive and security archive keys of Debian 12 and 13, from the package debian-archive-keyring."""
USE_ANOTHER_MIRROR = f"Set {MIRROR_VARIABLE} to another Debian mirror, then run the command again."
_EXPERIMENTAL = "experimental"
_TESTING = "forky"


class PackageIndex:
    """The packages of one architecture on one mirror. Each suite is downloaded when it is first needed."""

    def __init__(
        self, mirror: Mirror, architecture: Architecture, report: Callable[[str], None], keys: Path = SIGNING_KEYS
    ) -> None:
        self._mirror = mirror
        self._architecture = architecture
        self._report = report
        self._keys = keys
        self._suites: dict[str, str] = {}

    def newest(self, release: str, name: str) -> Package:
        """Return the newest version in a Debian release or its updates. Raise FileMissingError if none."""
        # Experimental has no security updates. Its packages move on to testing.
        suites = (release, _TESTING if release == _EXPERIMENTAL else release + SECURITY)
        candidates = [package for suite in suites for package in find_packages(self._suite(suite), name, suite)]
        if not candidates:
            raise FileMissingError(
                f"package {name} was not found",
                why=f"{without_credentials(self._mirror.archive)} does not list it for "
                f"Debian {release} ({self._architecture})",
                next_step=USE_ANOTHER_MIRROR,
            )
        version_order = functools.cmp_to_key(compare_versions)
        return max(candidates, key=lambda package: version_order(package.version))

    def _suite(self, suite: str) -> str:
        if suite not in self._suites:
            try:
                self._suites[suite] = self._download(suite)
            except FileMissingError as error:
                if suite == _EXPERIMENTAL:  # which many mirrors leave out
                    self._report(f"warning: {without_credentials(self._mirror.archive)} has no {suite}")
                elif suite.endswith(SECURITY):
                    security = without_credentials(self._mirror.security)
                    self._report(f"warning: {security} has no {suite}; security updates are skipped")
                else:
                    raise DownloadError(error.what, why=error.why, next_step=USE_ANOTHER_MIRROR) from error
                self._suites[suite] = ""
        return self._suites[suite]

    def _download(self, suite: str) -> str:
        release = self._signed_release(suite)
        name = f"main/binary-{self._architecture}/Packages.xz"
        checksums = {row[2]: row[0] for row in map(str.split, release.get("sha256", "").splitlines()) if len(row) == 3}
        url = self._mirror.url(suite, f"dists/{suite}/{name}")
        if name not in checksums:
            raise FileMissingError(
                f"cannot download {without_credentials(url)}", why="InRelease does not list it", next_step=""
            )
        content = None
        if release.get("acquire-by-hash") == "yes":  # immune to a mirror update between the two downloads
            with contextlib.suppress(FileMissingError):
                by_hash = f"{url.rpartition('/')[0]}/by-hash/SHA256/{checksums[name]}"
                content = read_url(by_hash, proxy=self._mirror.proxy)
        content = content or read_url(url, proxy=self._mirror.proxy)
        require_sha256(url, hashlib.sha256(content).hexdigest(), checksums[name])
        return lzma.decompress(content).decode()

    def _signed_release(self, suite: str) -> dict[str, str]:
        url = self._mirror.url(suite, f"dists/{suite}/InRelease")
        signed = read_url(url, proxy=self._mirror.proxy)
        keys = pysequoia.Cert.split_file(str(self._keys))
        try:
            # Only the content that the signature covers is parsed.
            content = pysequoia.verify(signed, lambda _: keys).bytes or b""
        except RuntimeError as error:
            raise DownloadError(
                f"{without_credentials(url)} has no valid signature from Debian",
                why=str(error).partition("\n")[0],
                next_step=USE_ANOTHER_MIRROR,
            ) from error
        release = next(parse_stanzas(content.decode()), {})
        if release.get("suite" if suite == _EXPERIMENTAL else "codename") != suite:
            raise DownloadError(
                f"{without_credentials(url)} is not the index of {suite}",
                why=f"it is the index of {release.get('codename', 'an unknown suite')}",
                next_step=USE_ANOTHER_MIRROR,
            )
        # Not an error: mirrors in isolated networks lag behind, and versions older than the locked ones are never used.
        expiry = release.get("valid-until")
        if expiry and email.utils.parsedate_to_datetime(expiry) < utc_now():
            self._report(f"warning: the mirror's index of {suite} expired on {expiry}; it may lack recent fixes")
        return release
