"""Finds and corrects the templates that an earlier release has made of more than what a person declared."""

import contextlib
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from cluster.api.acme.names import is_managed_secret
from cluster.client.rest import ApiClient
from cluster.data.applications.carrying.table import is_custom
from cluster.data.applications.objects import HELM_NAME
from cluster.data.applications.selection import list_all
from cluster.data.applications.writers import entries_of, is_person, manager_of, managers_of
from cluster.data.kinds import CLAIMS, KEYED_KINDS, kind_of
from cluster.earlier_releases import for_releases_until
from cluster.machinery.objects import Object, annotations_of, key_of, labels_of, name_of
from cluster.machinery.status_errors import NotFound
from federation.api.refs import ref_of
from federation.applications.command.authors import Authors, Kinds
from federation.applications.command.contents import is_tools_own, long_running
from federation.member_copies.copies import ADOPTED
from federation.membership.retention.marks import MANAGED, is_managed
from federation.migration.progress import until
from federation.migration.promote import POLICY_SECONDS
from federation.migration.templates import with_present_fields

_OWN_MANAGER = "federate"


@for_releases_until("0.4.0")
@dataclass(frozen=True, slots=True)
class Repairs:
    kinds: Kinds = field(default_factory=dict)
    returned: Sequence[Object] = field(default=(), repr=False)
    """The templates of objects that programs write, or that belong to a deployment tool."""
    claims: Sequence[Object] = ()
    """Templates with a manager that owns a field which they lack. An apply that names the field would conflict."""

    def as_returned(self, objects: Sequence[Object]) -> list[Object]:
        """Return the member's objects as they would be if these had never been taken over."""
        managers = {ref_of(template): entries_of(template) for template in self.returned}

        def returned(obj: Object) -> Object:
            labels = {key: value for key, value in labels_of(obj).items() if key != MANAGED}
            return {**obj, "metadata": {**obj["metadata"], "labels": labels, "managedFields": managers[ref_of(obj)]}}

        return [returned(obj) if ref_of(obj) in managers else obj for obj in objects]

    async def execute(self, federation: ApiClient) -> None:
        """Raises Unfinished or ApiError."""
        for claim in self.claims:
            metadata = {"uid": claim["metadata"]["uid"], "managedFields": _corrected(claim) or [{}]}
            await federation.patch(CLAIMS, name_of(claim), {"metadata": metadata}, namespace=key_of(claim).namespace)
        for template in self.returned:
            resource, (namespace, name) = self.kinds[template["apiVersion"], template["kind"]], key_of(template)
            options = {"propagationPolicy": "Orphan", "preconditions": {"uid": template["metadata"]["uid"]}}
            with contextlib.suppress(NotFound):
                await federation.delete(resource, name, namespace=namespace, options=options)
        refs = list(map(ref_of, self.returned))
        await until(
            federation, refs, lambda each: f"{each.ref} is still federated" * bool(each.assigned), POLICY_SECONDS
        )


@for_releases_until("0.4.0")
async def plan_repairs(federation: ApiClient, known: Kinds, authors: Authors, objects: Sequence[Object]) -> Repairs:
    """`known` are the federation's kinds, and `objects` those of the member. Raises ApiError."""
    running = set(map(ref_of, long_running(objects)))
    copies = {
        ref_of(obj): obj
        for obj in objects
        if is_managed(obj) and (is_custom(obj) or kind_of(obj) in (*KEYED_KINDS, CLAIMS.kind))
    }
    lists = {((obj["apiVersion"], obj["kind"]), ref.namespace) for ref, obj in copies.items()}
    listed = [
        obj for kind, home in sorted(lists) if kind in known for obj in await list_all(federation, known[kind], home)
    ]
    templates = [obj for obj in listed if ref_of(obj) in copies]
    released = {(kind_of(obj), name_of(obj)) for obj in templates if HELM_NAME in annotations_of(obj)}
    authors = replace(authors, released=released)
    claims = [obj for obj in templates if kind_of(obj) == CLAIMS.kind]
    returned = [
        obj
        for obj in templates
        if obj not in claims and ref_of(obj) not in running and _is_as_taken(obj, copies[ref_of(obj)])
        if is_tools_own(obj) or not authors.is_declared(obj)
    ]
    return Repairs(
        known, returned, [claim for claim in claims if _corrected(claim) != claim["metadata"].get("managedFields", [])]
    )


def _is_as_taken(template: Object, copy: Object) -> bool:
    """Return whether all writers of a template are those that it got from the member."""
    created, times = template["metadata"]["creationTimestamp"], [each.get("time", "") for each in entries_of(template)]
    if not times or _OWN_MANAGER in managers_of(template) or is_managed_secret(template):
        return False
    return bool(max(times) < created or (max(times) == created and ADOPTED in annotations_of(copy)))


def _corrected(claim: Object) -> list[Object]:
    """Return the claim's managedFields, in which the member's controllers own only what the claim has."""
    entries = claim["metadata"].get("managedFields") or ()
    return [
        corrected
        for entry in entries
        for corrected in (
            [entry] if is_person(manager_of(entry)) or entry.get("subresource") else with_present_fields([entry], claim)
        )
    ]
