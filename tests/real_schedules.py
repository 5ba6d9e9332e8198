"""
A BackupSchedule whose copy Pods run the real restic and BusyBox against MinIO, behind a proxy that counts requests.

The controller is real. The cluster is simulated, and each Pod is a new folder on this machine.
"""

import base64
import collections
import contextlib
import hashlib
import json
import os
import subprocess
import time
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from unittest import mock

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.poly1305 import Poly1305

from cluster.api.resources import SECRETS
from cluster.client.pod_exec import STDERR
from cluster.data.copies.pods.manifests import SCRATCH
from cluster.data.copies.restic import process as restic, scans
from tests import s3_server
from tests.federations.simulated import data_restic
from tests.federations.simulated.backup_sites import BackupSite, backup_sites
from tests.federations.simulated.data_sites import NAMESPACE
from tests.released_restic import released_restic
from tests.strict_bucket import StrictBucket, strict_bucket

MORNING = 1_800_000_000
"""08:00 UTC. A virtual clock that starts here stays within one day."""
_ENVIRONMENT = s3_server.ENVIRONMENT | {"RESTIC_PASSWORD": "secret"}


@dataclass
class Store:
    folder: Path
    proxy: StrictBucket
    mc: Callable[..., str]

    @property
    def url(self) -> str:
        return f"s3:{self.proxy.url}/{s3_server.BUCKET}"

    def restic(self, *arguments: str) -> bytes:
        argv = [self.folder / "bin/restic", "--no-cache", "--quiet", f"--repo={self.url}/{NAMESPACE}", *arguments]
        return subprocess.run(argv, env=_ENVIRONMENT, capture_output=True, check=True).stdout

    def delete(self, prefix: str) -> None:
        self.mc("rm", "--recursive", "--force", f"store/{s3_server.BUCKET}/{NAMESPACE}/{prefix}")

    def create_repository(self) -> None:
        """Create it with a key that is quick to derive. restic's own costs each command half a second of CPU time."""
        self.restic("init")
        salt, nonce, master = os.urandom(64), os.urandom(16), self.restic("cat", "masterkey")
        key = hashlib.scrypt(_ENVIRONMENT["RESTIC_PASSWORD"].encode(), salt=salt, n=2, r=1, p=1)
        sealed = Cipher(algorithms.AES(key[:32]), modes.CTR(nonce)).encryptor().update(master)
        mask = Cipher(algorithms.AES(key[32:48]), modes.CTR(nonce)).encryptor().update(bytes(16))
        data = nonce + sealed + Poly1305.generate_tag(key[48:] + mask, sealed)
        body = json.dumps({"kdf": "scrypt", "N": 2, "r": 1, "p": 1, "salt": _text(salt), "data": _text(data)}).encode()
        self.delete("keys/")
        (file := self.folder / hashlib.sha256(body).hexdigest()).write_bytes(body)
        self.mc("cp", str(file), f"store/{s3_server.BUCKET}/{NAMESPACE}/keys/{file.name}")

    def take_requests(self) -> collections.Counter[tuple[str, str]]:
        """Count the requests since the last call by their kind, and by the folder of the repository."""
        requests, kinds = collections.Counter(), {"GET": "reads", "HEAD": "reads", "DELETE": "deletions"}
        for (method, path, _), count in self.proxy.answers.items():
            folder = "".join(path.split("/")[3:4])
            requests[kinds.get(method, "writes") if folder else "lists", folder] += count
        self.proxy.answers.clear()
        return requests


def _text(data: bytes) -> str:
    return base64.b64encode(data).decode()


def let_files_settle() -> None:
    """Wait until the files' timestamps, which follow the real clock, are too old to hide another write."""
    time.sleep(scans.MARGIN + 1)


@contextlib.contextmanager
def counted_store(folder: Path) -> Iterator[Store]:
    (folder / "bin").mkdir()
    subprocess.run(["busybox", "--install", "-s", folder / "bin"], check=True)
    (folder / "bin/restic").symlink_to(released_restic(folder))
    with s3_server.minio(folder) as endpoint, strict_bucket(endpoint, rules=()) as proxy:
        (store := Store(folder, proxy, s3_server.minio_client(folder, endpoint))).create_repository()
        yield store


@contextlib.asynccontextmanager
async def scheduled_site(store: Store, **spec: object) -> AsyncIterator[BackupSite]:
    """Yield a site with an idle database, after its first backup and the check of the repository."""

    class Command(data_restic._Command):
        async def read(self):
            if self.status:
                return None
            argv = list(map(self._process._translated, ("sh", "-c", restic._RUN, "sh", *self._argv)))
            home = dict.fromkeys(("HOME", "TMPDIR"), self._process._translated(SCRATCH))
            variables = {"PATH": str(store.folder / "bin"), "AWS_EC2_METADATA_DISABLED": "true", **home}
            done = subprocess.run(argv, input=self._input, env=variables, capture_output=True, check=False)  # noqa: ASYNC221
            details = {"causes": [{"reason": "ExitCode", "message": str(done.returncode)}]}
            self.status = json.dumps(
                {"status": "Failure" if done.returncode else "Success", "details": details}
            ).encode()
            return STDERR, done.stderr

    with mock.patch.object(data_restic, "_Command", Command):
        async with backup_sites(store.folder, "east") as (_, site):
            await site.create(SECRETS, "store", data={key: _text(text.encode()) for key, text in _ENVIRONMENT.items()})
            await site.start_database()
            site.is_idle = True
            let_files_settle()
            await site.schedule(repository={"url": store.url, "secretName": "store"}, **spec)
            await site.until(lambda: site.reason("RepositoryIntact") == "Checked")
            yield site
