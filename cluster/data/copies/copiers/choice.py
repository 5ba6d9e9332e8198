"""Choose how claims are copied. The answer follows from the claims, so no operation has to record it."""

from collections.abc import Collection, Mapping

from cluster.data.copies.copiers.copier import Copier
from cluster.data.copies.copiers.ends import End
from cluster.data.copies.copiers.instant import InstantCopier
from cluster.data.copies.copiers.restic import ResticCopier


async def choose_copier(
    source: End, target: End, claims: Mapping[str, str], prefix: str, *, is_exclusive: bool, with_history: bool = False
) -> tuple[Copier, str]:
    """
    Return a prepared copier, and why it cannot send instant copies if so. The target's claims must have volumes.

    `claims` has the target's name for each source. See the copiers for the options. Raises BackupError or ApiError.
    """
    copier: Copier
    if why := await source.copies.why_unavailable(claims):
        why = f"in the source, {why}"
    elif why := await target.copies.why_unavailable(claims.values()):
        why = f"in the target, {why}"
    if why:
        copier = ResticCopier(source, target, claims, is_exclusive=is_exclusive)
    else:
        await target.clear()  # a volume that a Pod has mounted cannot get the files of a copy
        copier = InstantCopier(source.copies, target.copies, claims, prefix, with_history=with_history)
    await copier.prepare()
    return copier, why


async def clean_up(end: End, claims: Collection[str], prefix: str) -> None:
    """Delete what any copier has left at one end, since no record says which was chosen. Raises as `choose_copier`."""
    for kind in (ResticCopier, InstantCopier):
        await kind.clean_up(end, claims, prefix)
