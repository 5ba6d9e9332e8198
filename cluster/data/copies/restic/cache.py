"""
Carry restic's cache from the copy Pods of one scheduled backup to those of the next.

Without it, each backup downloads every snapshot and every index of the repository, with one request each. These files
are encrypted and never change. restic checks them against their names, and still asks the bucket which of them exist.
"""

import logging
from collections.abc import Iterable
from dataclasses import dataclass

from cluster.data.copies.pods.manifests import SCRATCH
from cluster.data.copies.restic.process import Restic
from cluster.data.errors import BackupError
from cluster.data.repositories.repository import Bucket
from cluster.data.waiting import for_each
from cluster.machinery.memo import KIB, MIB, Memo

log = logging.getLogger(__name__)

_FOLDER = f"{SCRATCH}/.cache/restic"
_ARCHIVE_BYTES, _HEADER_BYTES = 900 * KIB, 150
_PACK = f"""\
for version in "$1"/*/version; do
  [ -f "$version" ] || exit 0
  cd "$1"
  repository=$(basename "${{version%/*}}")
  files=$(find "$repository/snapshots" "$repository/index" -type f -exec stat -c '%s %n' {{}} + | sort -n |
    awk -v most="$2" '(total += $1 + {_HEADER_BYTES}) <= most {{ print $2 }}')
  tar -czf - $files
  break
done
"""
"""
Packs the smallest files, because they save the most requests. Only the repository that restic has opened in this Pod
has the file `version`, so the files of a deleted repository are dropped.
"""
_UNPACK = 'mkdir -p "$1"; head -c "$2" <&3 | tar -xzof - -C "$1"'


def new_archives() -> Memo[str, bytes]:
    """Return a store for one cluster. Clusters must not share one, because each chooses the UIDs of its schedules."""
    return Memo("restic_caches", 32 * MIB, entry_limit=MIB, expires=False)


@dataclass(frozen=True, slots=True)
class ResticCache:
    """The cache of one BackupSchedule. A tenant's image writes the archive, so the controller never opens it."""

    archives: Memo[str, bytes]
    schedule_uid: str

    async def copy_to(self, pods: Iterable[Restic]) -> None:
        """Fill the caches of new Pods. After a failure, restic downloads the files."""

        async def unpack(restic: Restic) -> None:
            try:
                await restic.shell(_UNPACK, _FOLDER, str(len(archive)), data=archive)
            except BackupError as error:
                log.warning("cannot give restic its cache in namespace %s: %s", restic.pod.namespace, error)

        # If this backup fails, the next one begins without a cache, so a bad cache cannot fail it again.
        if archive := self.archives.pop(self.schedule_uid) or b"":
            await for_each(pods, unpack)

    async def copy_from(self, restic: Restic) -> None:
        """Keep the cache of a Pod that has completed a backup to a bucket."""
        if not isinstance(restic.repository.location, Bucket):
            return
        try:
            self.archives.put(self.schedule_uid, await restic.shell(_PACK, _FOLDER, str(_ARCHIVE_BYTES)))
        except BackupError as error:
            log.warning("cannot keep restic's cache in namespace %s: %s", restic.pod.namespace, error)

    def drop(self) -> None:
        self.archives.pop(self.schedule_uid)
