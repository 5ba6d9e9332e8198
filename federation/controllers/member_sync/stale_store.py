"""Detects from a member's objects that the federation's store may have been restored to an older state. Pure."""

from collections.abc import Iterable

from cluster.machinery.objects import Object
from federation.api.refs import Ref
from federation.controllers.member_sync.context import SourceReader
from federation.controllers.member_sync.copies import Copy
from federation.controllers.member_sync.deletion_brake import CONFIRM
from federation.wording import pluralize

MAX_LISTED = 3


def quarantine_reason(cluster: str, copies: Iterable[tuple[Ref, Copy]], sources: SourceReader) -> str:
    """Return why deletions in the member must be blocked, or an empty string if all its objects are known."""
    unknown = [ref for ref, copy in copies if copy.owned and _is_newer_than_store(ref, copy, sources)]
    if not unknown:
        return ""
    shown = ", ".join(str(ref) for ref in unknown[:MAX_LISTED]) + (", …" if len(unknown) > MAX_LISTED else "")
    return (
        f"cluster {cluster} has {pluralize(len(unknown), 'object')} newer than the federation's records "
        f"({shown}): the store may have been restored. Nothing is deleted there until the Cluster is "
        f"annotated with {CONFIRM}"
    )


def _is_newer_than_store(ref: Ref, copy: Copy, sources: SourceReader) -> bool:
    """Return whether the copy has a template UID that no Placement references, or a newer template generation."""
    if copy.template_uid not in {uid for one in sources.placements_of(ref) for uid in _uids(one)}:
        return True
    template = sources.template(ref)
    if template is None or template["metadata"].get("uid") != copy.template_uid:
        return False
    return copy.template_generation > (template["metadata"].get("generation") or 0)


def _uids(placement: Object) -> Iterable[str]:
    spec = placement["spec"]
    yield spec["template"].get("uid") or ""
    for one in spec.get("tombstones") or ():
        yield one.get("uid") or ""
