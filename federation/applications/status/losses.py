"""Describes what a failover has lost, or would lose. Pure."""

from collections.abc import Iterator

from federation.api.records.state import Kind, Place, Restored, Unmerged
from federation.applications.decisions.places import describe_place


def describe_prospect(place: Place) -> str:
    """Completes "a failover"."""
    if place.has_no_claims:
        saved = f"; its saved objects come from {describe_place(place)}" if place.source == Kind.BACKUP else ""
        return f"starts in {place.cluster}, and has no claims to lose{saved}"
    where = "" if place.source in (Kind.COPY, Kind.REPLICA) else f" in {place.cluster}"
    text = f"continues from {describe_place(place)}{where}"
    if place.source == Kind.SOURCE and not place.earlier:
        return f"{text}, and loses nothing"
    text += f", and loses {f'the writes after {place.since}' if place.since else 'an unknown number of writes'}"
    older = [f"{name} ({place.earlier[name] or 'no files'})" for name in place.spare if name in place.earlier]
    return text + (f"; these claims on missing nodes are older: {', '.join(older)}" if older else "")


def _describe_promotion(restored: Restored) -> str:
    times = f"last fresh at {restored.replica_time}, last contact at {restored.last_contact}, switch at {restored.time}"
    text = f"failed over from {restored.previous_cluster} to a follower ({times})"
    text += "; writes that it had not received are missing"
    return text + (f"; the other claims are from backup {restored.backup}" if restored.lost_since else "")


def _describe_start(restored: Restored) -> str:
    """Describe the restore of a namespace without claims."""
    what = "started again" if restored.is_in_place else f"failed over from {restored.previous_cluster}"
    text = f"{what} at {restored.time}; it has no claims"
    text += "" if restored.lossless else f", and its saved objects are from {restored.backup_time}"
    return text + (f"; to undo this, run `{restored.undo}`" if restored.undo else "")


def describe_restore(restored: Restored) -> str:
    if restored.has_no_claims:
        return _describe_start(restored)
    if restored.replica_time:
        return _describe_promotion(restored)
    source = "" if restored.is_in_place else restored.previous_cluster
    what = restored.point or ("the warm standby's copy" if restored.copy_time else f"backup {restored.backup}")
    taken = f"copy at {restored.copy_time}" if restored.copy_time else f"backup at {restored.backup_time}"
    text = f"failed over from {source} with {what}" if source else f"restored {what}"
    contact = f", last contact at {restored.last_contact}" if restored.last_contact else ""
    text += f" ({taken}{contact}, switch at {restored.time}); "
    since = restored.lost_since or restored.backup_time
    if restored.lossless:
        text += "no write was lost"
    elif restored.lost_claims:
        claims = ", ".join(restored.lost_claims)
        text += f"writes to {claims} after {since} may be missing, and no other claim was set back"
    elif since < restored.copy_time:
        text += f"writes after the copy may be missing, and after {since} in the claims that it has older files of"
    else:
        text += f"writes after {since} may be missing"
    text += f"; these claims began empty: {', '.join(restored.empty_claims)}" if restored.empty_claims else ""
    if restored.deleted_claims:
        text += f"; these claims have the files from before their deletion: {', '.join(restored.deleted_claims)}"
    if omitted := ", ".join(restored.omitted_claims):
        text += f"; these claims of the backup were not restored, because the application no longer has them: {omitted}"
    if restored.undo:
        text += f"; to undo this, run `{restored.undo}`"
    elif restored.requested_time and restored.is_in_place and not restored.previous_data:
        text += "; no last copy was taken, so no command undoes this: `federate retained list` has the replaced claims"
    return text + (f"; the replaced files are in backup {restored.previous_data}" if restored.previous_data else "")


def describe_unmerged(kept: Unmerged) -> Iterator[str]:
    """Yield one message for the claims that each failover has left behind."""
    if not kept.until:
        writes = f"writes{_after(kept.since)} that the application lacks"
        yield f"{kept.cluster} may have {writes}, and was not yet seen to stop"
        return
    groups: dict[str, list[str]] = {}
    for claim in kept.claims:
        groups.setdefault(kept.times.get(claim, kept.since), []).append(claim)
    for since, claims in sorted(groups.items()):
        writes = f"writes{_after(since)} that the application lacks"
        yield f"{kept.cluster} keeps {writes} in {', '.join(claims)}, unused since {kept.until}"


def _after(time: str) -> str:
    return f" after {time}" if time else ""
