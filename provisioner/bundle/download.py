"""Download files over HTTP, HTTPS or from file: URLs, and verify their checksums."""

import hashlib
import http.client
import io
import queue
import shutil
import threading
import time
import urllib.error
import urllib.request
from pathlib import Path
from typing import IO
from urllib.parse import unquote, urlsplit

from cluster.net.urls import without_credentials
from provisioner.bundle.errors import DownloadError, FileMissingError

_TIMEOUT = 60.0  # seconds without data
_ACCESS_TIMEOUT = 10.0  # seconds
_RETRY_DELAYS = (0.5, 2.0, 5.0)  # seconds
_MISSING = (http.HTTPStatus.NOT_FOUND, http.HTTPStatus.GONE)
_CHECK_SERVER = "Check that the server is reachable from this machine, then run the command again."


def download(url: str, checksum: str, target: Path, *, proxy: str = "") -> Path:
    """Download a file to `target`, unless it is already there with this SHA-256 or SHA-512. Raise DownloadError."""
    if is_downloaded(checksum, target):
        return target
    target.parent.mkdir(parents=True, exist_ok=True)
    partial = target.with_name(f".{target.name}.partial")
    try:
        with partial.open("wb") as out:
            _copy(url, out, proxy)
        require_sha256(url, _file_digest(partial, _algorithm(checksum)), checksum)
        return partial.replace(target)
    finally:
        partial.unlink(missing_ok=True)


def is_downloaded(checksum: str, target: Path) -> bool:
    return target.exists() and _file_digest(target, _algorithm(checksum)) == checksum


def access_error(url: str) -> str:
    """Return why no server begins to send the file, or "". There is one short attempt, because firewalls are silent."""
    results: queue.SimpleQueue[str] = queue.SimpleQueue()

    def attempt() -> None:
        try:
            _opener(url, "").open(without_credentials(url), timeout=_ACCESS_TIMEOUT).close()
            results.put("")
        except urllib.error.HTTPError as error:
            error.close()
            results.put(str(error))
        except (OSError, ValueError, http.client.HTTPException) as error:
            results.put(str(getattr(error, "reason", error)) or repr(error))

    # A socket's timeout covers neither the name lookup nor the sum of the attempts at several addresses.
    threading.Thread(target=attempt, daemon=True).start()
    try:
        return results.get(timeout=_ACCESS_TIMEOUT)
    except queue.Empty:
        return "timed out"


def read_url(url: str, *, proxy: str = "") -> bytes:
    """Return the content of a file that the caller verifies. Raise DownloadError."""
    out = io.BytesIO()
    _copy(url, out, proxy)
    return out.getvalue()


def require_sha256(url: str, actual: str, expected: str) -> None:
    if actual != expected:
        raise DownloadError(
            f"checksum mismatch for {without_credentials(url)}",
            why=f"expected {_algorithm(expected)} {expected}, got {actual}",
            next_step="The file was not used. Check the server and any proxy in between, or use another source.",
        )


def file_sha256(path: Path) -> str:
    return _file_digest(path, "sha256")


def _algorithm(checksum: str) -> str:
    return "sha512" if len(checksum) == 128 else "sha256"


def _file_digest(path: Path, algorithm: str) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, algorithm).hexdigest()


def _copy(url: str, out: IO[bytes], proxy: str) -> None:
    failed = f"cannot download {without_credentials(url)}"
    for delay in (*_RETRY_DELAYS, None):
        out.seek(0)
        out.truncate()
        try:
            with _opener(url, proxy).open(without_credentials(url), timeout=_TIMEOUT) as response:
                shutil.copyfileobj(response, out, 1 << 20)
                # http.client does not raise when a connection closes in the middle of a sized read.
                if getattr(response, "length", None):
                    raise http.client.IncompleteRead(b"", response.length)
            return
        except urllib.error.HTTPError as error:
            error.close()
            if error.code in _MISSING:
                raise FileMissingError(failed, why=str(error), next_step="Check the URL.") from error
            if delay is None or (error.code < 500 and error.code != http.HTTPStatus.TOO_MANY_REQUESTS):
                raise DownloadError(failed, why=str(error), next_step=_CHECK_SERVER) from error
        except (OSError, http.client.HTTPException) as error:
            reason = getattr(error, "reason", error)
            if isinstance(reason, FileNotFoundError):
                raise FileMissingError(failed, why="no such file", next_step="Check the URL.") from error
            if delay is None:
                raise DownloadError(failed, why=str(reason), next_step=_CHECK_SERVER) from error
        except ValueError as error:
            raise DownloadError(failed, why=str(error), next_step="Use an http, https or file URL.") from error
        time.sleep(delay)


def _opener(url: str, proxy: str) -> urllib.request.OpenerDirector:
    """Use the credentials in the URL, and `proxy` unless the environment sets one."""
    parts = urlsplit(url)
    passwords = urllib.request.HTTPPasswordMgrWithDefaultRealm()
    if parts.username:
        passwords.add_password(None, without_credentials(url), unquote(parts.username), unquote(parts.password or ""))
    proxies = ({"http": proxy, "https": proxy} if proxy else {}) | urllib.request.getproxies()
    return urllib.request.build_opener(
        urllib.request.ProxyHandler(proxies), urllib.request.HTTPBasicAuthHandler(passwords)
    )
