"""Finds what an adoption would take from the members although a namespace's administrator could not have written it."""

from collections.abc import Sequence

from cluster.client.rest import ApiClient
from cluster.data.applications.changes.privileges import find_privileged
from cluster.data.applications.objects import LIMITING_KINDS
from cluster.machinery.objects import Object
from federation.api.refs import Ref, ref_of
from federation.membership.retention.marks import NAMESPACE
from federation.recovery.adoption import adoption_of
from federation.recovery.content import differs
from federation.recovery.survey import Survey


async def privileged_adoptions(federation: ApiClient, surveyed: Survey, prefer: Sequence[str] = ()) -> list[Ref]:
    """The federation would copy them to other members, and obey their roles. Raises BackupError or ApiError."""
    privileged: list[Ref] = []
    by_namespace: dict[str, list[Object]] = {}
    for comparison in (obj for obj in surveyed.objects if obj.copies):
        ref, stored, template = comparison.ref, comparison.template, adoption_of(comparison, prefer).template
        if stored is not None and not differs(stored, template):
            continue
        if stored is not None and (ref[:2] == NAMESPACE or (not ref.group and ref.kind in LIMITING_KINDS)):
            privileged.append(ref)  # the change could lift a limit
        else:
            by_namespace.setdefault(ref.namespace, []).append(template)
    for namespace, templates in by_namespace.items():
        privileged += map(ref_of, await find_privileged(federation, templates, namespace))
    return sorted(privileged)
