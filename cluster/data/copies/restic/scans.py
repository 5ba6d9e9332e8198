"""
Look at the files of a mounted claim.

restic skips a file whose timestamps are those in the previous snapshot. A write through a memory map changes them only
if the page was clean. So each pass first flushes the file system, and the next one reads again what was modified
between that flush and the end of the pass.
"""

import re
from dataclasses import dataclass

from cluster.data.applications.contents import MANY_FILES, Files
from cluster.data.copies.pods.manifests import SCRATCH, mount_path
from cluster.data.copies.restic.process import Restic
from cluster.data.errors import BackupError

LOST_AND_FOUND = "lost+found"
UNCERTAIN = f"{SCRATCH}/uncertain"
"""After `flush`, this file has patterns that match at least the files to read again."""
_DISKS = ("ef53", "58465342", "9123683e")
"""ext4, XFS and Btrfs. Elsewhere, a write through a memory map may never change a timestamp."""
_TMPFS = "1021994"
_FLUSH = f"""\
case "$(stat -f -c %t "$1")" in {"|".join(_DISKS)}) ;; *) exit 0 ;; esac
date +%s
sync -f "$1"
touch -d "@$3" "$2.from"
touch -d "@$4" "$2.until"
find "$1" -type f -newer "$2.from" ! -newer "$2.until" -print0 | tr -cs 'A-Za-z0-9/._\\000' '*' | tr '\\000' '\\n' >"$2"
wc -l <"$2"
"""
_SURVEY = f"""\
stat -f -c %t "$1"
stat -c %i "$1"
find "$1" -path "$1/{LOST_AND_FOUND}" -prune -o -type f -exec stat -c '%Y %i %s' {{}} + 2>/dev/null | awk '
  {{ bytes += $3; if (NR == 1 || $1 < oldest) oldest = $1; if (NR == 1 || $1 > newest) newest = $1 }}
  NR < {MANY_FILES} {{ sizes = sizes " " $2 " " $3 }}
  END {{ printf "%.0f %.0f %.0f %.0f%s", NR, bytes, oldest, newest, sizes }}'
"""
MARGIN = 2
"""Seconds by which a file's timestamp can differ from the clock."""
FINGERPRINT = f"""\
case "$(stat -f -c %t "$1")" in {"|".join(_DISKS)}) ;; *) exit 0 ;; esac
command -v sha256sum >/dev/null || exit 0
settled=$((${{2:-$(date +%s)}} - {MARGIN}))
sync -f "$1"
exec 5>&1
{{ find "$1" -path "$1/{LOST_AND_FOUND}" -prune -o -exec stat -c '%Z %Y %i %s' {{}} + 2>/dev/null || echo failed; }} |
  {{ awk -v settled="$settled" 'NF != 4 || $1 >= settled {{ exit 1 }} {{ print }}' || echo unsettled >&5; }} | sha256sum
"""
_WITHOUT_MAPPED_TIMES = (_TMPFS, "858458f6", "794c7630")
"""tmpfs, ramfs, and overlayfs, which can be on one of them. Others set a timestamp when they write a page back."""
STATE = f"""\
kind=$(stat -f -c %t "$1")
case "$kind" in {"|".join(_DISKS)}) ;; *) sync -f "$1" ;; esac
echo "$kind"
exec 5>&1
{{
  find "$1" -path "$1/{LOST_AND_FOUND}" -prune -o -exec stat -c '%Z %z %y %i %s' {{}} + 2>/dev/null | awk '
    {{ print; part = substr($3, 9) + 0; if (part) exact = 1; if ($1 + part > newest) newest = $1 + part }}
    END {{ printf "%.0f %d\\n", newest * 1000, exact | "cat >&5" }}'
  case "$kind" in {"|".join(_WITHOUT_MAPPED_TIMES)})
    find "$1" -type f -exec sha256sum {{}} + 2>/dev/null || echo incomplete ;;
  esac
}} | sha256sum
"""


@dataclass(frozen=True, slots=True)
class State:
    """If a claim has equal states before a pass and after it, no file has changed between the flush and the end."""

    digest: str
    changed_at: float
    """The time of the last change, in seconds on the clock of the file system."""
    is_exact: bool
    """Whether the timestamps have fractions of a second."""
    has_contents: bool
    """Whether the digest covers the contents, because the timestamps miss writes through a memory map."""


@dataclass(frozen=True, slots=True)
class Flush:
    began: int
    uncertain: int
    """The number of files that may have changed since the previous pass without a new timestamp."""


async def flush(restic: Restic, claim: str, previous: tuple[int, int] | None) -> Flush | None:
    """`previous` is when the previous pass ran. Return None if timestamps cannot be trusted on this file system."""
    words = (await restic.shell(_FLUSH, mount_path(claim), UNCERTAIN, *map(str, previous or (1, 1)))).split()
    if not words:
        return None
    began, uncertain = _numbers(words, 2)[:2]
    return Flush(began - MARGIN, uncertain)


async def fingerprint(restic: Restic, claim: str, copied_at: int | None) -> str:
    """
    Return a digest that any later change of the claim alters, or an empty string if that cannot be promised.

    It covers the status change time (ctime) of every file and directory, which no program can set. A file that has
    changed since just before the flush could change again unnoticed: in the same second, or through a dirty mapped
    page. `copied_at` is the time of the instant copy that the Pod mounts, because taking it has flushed the volume.
    """
    output = await restic.shell(FINGERPRINT, mount_path(claim), str(copied_at or ""))
    found = re.fullmatch(rb"([0-9a-f]{64}) +-\n", output)
    return found[1].decode() if found else ""


async def state(restic: Restic, claim: str) -> State:
    """Cover the ctime of every file and directory, which also changes if an entry is created, renamed or deleted."""
    output = await restic.shell(STATE, mount_path(claim))
    if not (found := re.fullmatch(rb"([0-9a-f]+)\n(\d{1,20}) ([01])\n([0-9a-f]{64}) +-\n", output)):
        raise BackupError("cannot list its files", "Use an image that has find, stat, awk and sha256sum.")
    return State(found[4].decode(), int(found[2]) / 1000, found[3] == b"1", found[1].decode() in _WITHOUT_MAPPED_TIMES)


async def survey(restic: Restic, claim: str) -> Files:
    kind, _, rest = (await restic.shell(_SURVEY, mount_path(claim))).partition(b"\n")
    root, count, size, oldest, newest, *sizes = _numbers(rest.split()[: 5 + 2 * MANY_FILES], 5)
    has_stable_inodes = kind.decode(errors="replace") in (*_DISKS, _TMPFS)
    pairs = tuple(zip(sizes[::2], sizes[1::2], strict=False)) if count < MANY_FILES else ()
    return Files(count, size, oldest, newest, root if has_stable_inodes else 0, pairs)


def _numbers(words: list[bytes], count: int) -> list[int]:
    if len(words) < count or not all(len(word) <= 20 and word.removeprefix(b"-").isdigit() for word in words):
        raise BackupError("cannot list its files", "Use an image that has find, stat and awk.")
    return list(map(int, words))
