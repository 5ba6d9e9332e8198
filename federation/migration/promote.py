"""
Promotes objects in one member cluster to the federation without disrupting running workloads.

The federation gets a template for each object, without member-owned fields, and a policy that pins it to its cluster.
The member's object is adopted only if a dry run shows no change. That is checked before anything is written. If
adoption still fails, the promotion is rolled back and the member keeps its objects.
"""

import contextlib
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.client.rest import ApiClient
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Object, annotations_of
from cluster.machinery.status_errors import AlreadyExists, ApiError, Conflict, Invalid, NotFound
from federation.api.refs import Ref, ref_of
from federation.api.resources import CLUSTER_PROPAGATION_POLICIES, PROPAGATION_POLICIES
from federation.member_copies.copies import ADOPTED, FIELD_MANAGER, HANDED_OVER
from federation.member_copies.member_api import MemberApi
from federation.member_copies.tracking import change_between, with_tracking_annotations
from federation.membership.retention.marks import is_managed
from federation.migration.pinned_policies import (
    MIGRATION,
    application_name,
    clusters_of,
    is_pin,
    is_probe,
    pin,
    policy_resource,
    priority_over,
    probe_of,
    selector_for,
    selectors_of,
    title_of,
)
from federation.migration.progress import Placed, Unfinished, until
from federation.migration.templates import FEDERATED, promotion_obstacle, selects, template_of, with_present_fields
from federation.placement.dependencies import apply_order, dependencies_of
from federation.placement.plans import Assignment
from federation.placement.rendering.render import render, with_hash
from federation.placement.workloads import is_divided, pod_template, replicas_of

POLICY_SECONDS = 20.0
"""Timeout for a policy to take effect, and for a rollback to release the objects."""
PROBES = "default"
"""Namespace of the probe ConfigMap for a ClusterPropagationPolicy."""
_LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
_UNSUPPORTED = 415
_ORPHAN = {"propagationPolicy": "Orphan"}


class Refused(Exception):
    """The migration changed nothing or was rolled back. The message gives the reason."""


@dataclass(frozen=True, slots=True)
class Promoted:
    """One object to promote."""

    resource: Resource
    live: Object
    template: Object
    programs: Collection[str] = ()
    """The field managers whose fields stay with the member, and are not in the template."""

    @property
    def ref(self) -> Ref:
        return ref_of(self.template)


@dataclass(frozen=True, slots=True)
class Promotion:
    """A promotion plan."""

    cluster: str
    namespace: str
    """Namespace of the objects. Empty for cluster-scoped objects."""
    objects: tuple[Promoted, ...]
    """The objects in creation order."""
    namespace_template: Object | None
    """None if the federation already has the namespace."""
    policies: tuple[Object, ...]
    before: tuple[Object, ...] = ()
    """The stored policies from an earlier attempt."""

    def lines(self) -> list[str]:
        titles = [f"Namespace {self.namespace}"] if self.namespace_template is not None else []
        titles += [str(obj.ref) for obj in self.objects]
        return [
            *(f"{title}: adopted as it is in {self.cluster}" for title in titles),
            *(f"{title_of(policy)}: keeps them in {self.cluster}" for policy in self.policies),
        ]


@dataclass
class Promoter:
    """Promotes objects from `member`. Progress messages go to `report`."""

    federation: ApiClient
    cluster: str
    member: ApiClient
    report: Callable[[str], None] = field(default=lambda _: None)

    # Planning (read-only).

    async def plan(self, wanted: Sequence[tuple[Resource, str]], namespace: str) -> Promotion:
        """Plan the promotion of the given kinds and names. Raises Refused or ApiError."""
        if not wanted:
            raise Refused("nothing to promote: specify objects, for example deployment/web")
        if len({resource.namespaced for resource, _ in wanted}) > 1:
            raise Refused("promote namespaced and cluster-scoped objects separately")
        namespace = namespace if wanted[0][0].namespaced else ""
        read = [await self._read(resource, name, namespace) for resource, name in wanted]
        application = application_name(ref_of(read[0]))
        by_ref: dict[Ref, Promoted] = {}
        refusals = []
        for (resource, _), live in zip(wanted, read, strict=True):
            if why := promotion_obstacle(resource, live):
                refusals.append(f"{resource.kind} {ref_of(live).name} of {self.cluster} cannot be promoted: {why}")
            else:
                by_ref[ref_of(live)] = Promoted(resource, live, template_of(live))
        if refusals and (not by_ref or any(FEDERATED not in refusal for refusal in refusals)):
            # objects promoted by an earlier attempt are skipped, as long as others remain
            raise Refused("; ".join(refusals))
        for promoted in [*by_ref.values()]:
            await self._add_dependencies(promoted, by_ref)
        await self._add_services(by_ref)
        order = {
            ref_of(template): at for at, template in enumerate(apply_order([obj.template for obj in by_ref.values()]))
        }
        objects = tuple(sorted(by_ref.values(), key=lambda obj: order[obj.ref]))
        policies, before = await self._policies(application, namespace, objects)
        for promoted in objects:
            await self._require_new(promoted, before)
            if differing_field := await self.difference(promoted):
                raise Refused(f"{promoted.ref} of {self.cluster} cannot be adopted: {differing_field} would change")
        return Promotion(self.cluster, namespace, objects, await self._namespace(namespace), policies, before)

    async def _read(self, resource: Resource, name: str, namespace: str) -> Object:
        try:
            live = await self.member.get(resource, name, namespace=namespace)
        except NotFound:
            scope = f" in namespace {namespace}" if namespace else ""
            raise Refused(f'{self.cluster} has no {resource.qualified} "{name}"{scope}') from None
        return {"apiVersion": resource.api_version, "kind": resource.kind, **live}

    async def _add_dependencies(self, promoted: Promoted, by_ref: dict[Ref, Promoted]) -> None:
        for needed in dependencies_of(promoted.template):
            ref = Ref("", needed.kind, needed.namespace, needed.name)
            if ref in by_ref:
                continue
            resource = next(r for r in resources.ALL if (r.group, r.kind) == ("", needed.kind))
            with contextlib.suppress(NotFound):  # the reference may be optional
                live = await self.member.get(resource, needed.name, namespace=needed.namespace)
                live = {"apiVersion": "v1", "kind": needed.kind, **live}
                if not promotion_obstacle(resource, live):
                    by_ref[ref] = Promoted(resource, live, template_of(live))
                    await self._add_dependencies(by_ref[ref], by_ref)

    async def _add_services(self, by_ref: dict[Ref, Promoted]) -> None:
        """Add the Services that select promoted Pods, so that clients can find the Pods after they move."""
        workloads = [obj.template for obj in by_ref.values() if pod_template(obj.template) is not None]
        namespaces = {
            workload["metadata"]["namespace"] for workload in workloads if workload["metadata"].get("namespace")
        }
        for namespace in namespaces:
            listed = await self.member.list(resources.SERVICES, namespace=namespace)
            for live in listed.get("items") or ():
                live = {"apiVersion": "v1", "kind": "Service", **live}
                if (
                    selects(live, workloads)
                    and ref_of(live) not in by_ref
                    and not promotion_obstacle(resources.SERVICES, live)
                ):
                    by_ref[ref_of(live)] = Promoted(resources.SERVICES, live, template_of(live))

    async def _policies(
        self, application: str, namespace: str, objects: Sequence[Promoted]
    ) -> tuple[tuple[Object, ...], tuple[Object, ...]]:
        """Return the policies to write, and existing ones with the same names from an earlier attempt."""
        existing = list((await self.federation.list(CLUSTER_PROPAGATION_POLICIES)).get("items", ()))
        if namespace:
            existing += (await self.federation.list(PROPAGATION_POLICIES, namespace=namespace)).get("items", ())
        templates = [obj.template for obj in objects]
        priority = priority_over([*templates, probe_of(namespace or PROBES, application)], existing)
        parts = {
            application: [template for template in templates if pod_template(template) is not None],
            f"{application}-parts": [template for template in templates if pod_template(template) is None],
        }
        pins, before = [], []
        for name, group in parts.items():
            known = next((p for p in existing if _is(p, namespace, name)), None)
            if known is not None:
                self._require_own_policy(known, application)
                before.append(known)
            selectors = [*map(selector_for, group)]
            # Keep the objects that an earlier attempt promoted.
            selectors += [
                selector for selector in selectors_of(known) if selector not in selectors and not is_probe(selector)
            ]
            if selectors:
                pins.append(pin(name, application, namespace, selectors, [self.cluster], priority))
        return tuple(pins), tuple(before)

    def _require_own_policy(self, policy: Object, application: str) -> None:
        title = title_of(policy)
        if not is_pin(policy):
            raise Refused(f"{title} already exists and does not belong to a migration: rename it first")
        if (owner := policy["metadata"]["labels"][MIGRATION]) != application:
            raise Refused(
                f"{title} already exists and belongs to {owner}: name another object of the application first"
            )
        if clusters_of(policy) != [self.cluster]:
            raise Refused(f"{title} keeps an application of this name in {', '.join(clusters_of(policy))}")

    async def _require_new(self, promoted: Promoted, before: Sequence[Object]) -> None:
        """Require that the federation does not have the object, unless an earlier attempt created it."""
        metadata = promoted.template["metadata"]
        if any(selector_for(promoted.template) in selectors_of(policy) for policy in before):
            return
        try:
            await self.federation.get(promoted.resource, metadata["name"], namespace=promoted.ref.namespace)
        except NotFound:
            return
        raise Refused(f"{promoted.ref} already exists in the federation")

    async def _namespace(self, name: str) -> Object | None:
        if not name:
            return None
        with contextlib.suppress(NotFound):
            await self.federation.get(resources.NAMESPACES, name)
            return None
        live = await self.member.get(resources.NAMESPACES, name)
        return template_of({"apiVersion": "v1", "kind": "Namespace", **live})

    async def difference(self, promoted: Promoted) -> str:
        """Return the first field that adoption would change, using the same dry run as adoption itself."""
        replicas = replicas_of(promoted.template) if is_divided(promoted.template) else None
        rendered = render({**promoted.template}, Assignment(self.cluster, replicas))
        rendered["metadata"].setdefault("annotations", {})
        sealed, _ = with_hash(rendered)
        wanted = with_tracking_annotations(sealed, generation=None, adopted=True, uid=promoted.live["metadata"]["uid"])
        try:
            result = await MemberApi(self.cluster, self.member).apply(promoted.resource, wanted, dry_run=True)
        except Invalid as error:
            fields = [cause.get("field") for cause in (error.details or {}).get("causes") or ()]
            return str(next(filter(None, fields), "a field that cannot be changed"))
        except ApiError as error:
            if error.http_code == _UNSUPPORTED:
                return ""  # no server-side apply; any conflict is detected during adoption
            raise
        return change_between(promoted.live, result)

    # Execution.

    async def execute(self, promotion: Promotion, seconds: float) -> None:
        """Execute the promotion. Raises Refused if it was rolled back, or ApiError."""
        created: list[Promoted] = []
        try:
            await self._create_namespace(promotion)
            await self._create_policies(promotion)
            for promoted in promotion.objects:
                await self._create(promoted)
                created += [] if is_managed(promoted.live) else [promoted]
            refs = [obj.ref for obj in promotion.objects]
            await until(self.federation, refs, self._adoption_status, seconds)
        except (Unfinished, ApiError, TimeoutError) as error:
            left = await self._roll_back(promotion, created)
            raise Refused(f"{str(error) or 'timed out'}; {left}") from error
        for promoted in promotion.objects:
            await self._hand_over(promoted)
            await self._report_adopted(promoted)

    def _adoption_status(self, placed: Placed) -> str:
        lacking = placed.lacks(self.cluster)
        # Readiness is not required, because the object runs as it did before.
        report = placed.reports.get(self.cluster)
        return "" if report is not None and report.state == "Applied" else lacking or "propagation is in progress"

    async def _create_namespace(self, promotion: Promotion) -> None:
        if promotion.namespace_template is not None:
            await self.federation.create(resources.NAMESPACES, promotion.namespace_template)
            self.report(f"Namespace {promotion.namespace} was created in the federation.")

    async def _create_policies(self, promotion: Promotion) -> None:
        """
        Create the policies and wait until they take effect. An earlier template would briefly go to every cluster.

        A temporary probe ConfigMap shows when they do. Its selector is removed afterwards.
        """
        if not promotion.policies:
            return
        *others, last = promotion.policies
        probe = probe_of(promotion.namespace or PROBES, last["metadata"]["labels"][MIGRATION])
        name, namespace = probe["metadata"]["name"], probe["metadata"]["namespace"]
        for policy in others:
            await _put(self.federation, policy)
        selectors = [*last["spec"]["resourceSelectors"], {**selector_for(probe), "namespace": namespace}]
        await _put(self.federation, {**last, "spec": {**last["spec"], "resourceSelectors": selectors}})
        key = f"{promotion.namespace}/{last['metadata']['name']}".lstrip("/")

        def lacks(placed: Placed) -> str:
            is_placed = self.cluster in placed.assigned and placed.assigned <= set(clusters_of(last))
            has_policy = placed.record is not None and placed.record.policy == key
            return "" if is_placed and has_policy else "the new policy has not taken effect"

        with contextlib.suppress(AlreadyExists):  # left over from an earlier attempt
            await self.federation.create(resources.CONFIG_MAPS, probe)
        try:
            await until(self.federation, [ref_of(probe)], lacks, POLICY_SECONDS)
        finally:
            await self.federation.delete(resources.CONFIG_MAPS, name, namespace=namespace)
        await _put(self.federation, last)

    async def _create(self, promoted: Promoted) -> None:
        """The template gets the object's field managers, so that their next apply changes and removes fields."""
        try:
            await self.federation.create(promoted.resource, promoted.template)
        except ApiError as error:
            if error.http_code != 409:
                raise
            self.report(f"{promoted.ref} already exists in the federation from an earlier attempt.")
        else:
            self.report(f"{promoted.ref} was created in the federation.")
        if applied := annotations_of(promoted.live).get(_LAST_APPLIED):
            await self._patch_template(promoted, {"annotations": {_LAST_APPLIED: applied}})
        stored = await self.federation.get(promoted.resource, promoted.ref.name, namespace=promoted.ref.namespace)
        if managers := with_present_fields(_former_managers(promoted.live, promoted.programs), stored):
            await self._patch_template(promoted, {"managedFields": managers})

    async def _patch_template(self, promoted: Promoted, metadata: Object) -> None:
        ref = promoted.ref
        await self.federation.patch(promoted.resource, ref.name, {"metadata": metadata}, namespace=ref.namespace)

    async def _hand_over(self, promoted: Promoted) -> None:
        """A field that another manager still owned would stay in the member after it was removed from the template."""
        ref = promoted.ref
        while former := _former_managers(
            live := await self.member.get(promoted.resource, ref.name, namespace=ref.namespace), promoted.programs
        ):
            kept = [entry for entry in live["metadata"]["managedFields"] if entry not in former]
            patch = {"metadata": {"managedFields": kept, "resourceVersion": live["metadata"]["resourceVersion"]}}
            with contextlib.suppress(Conflict):
                await self.member.patch(promoted.resource, ref.name, patch, namespace=ref.namespace)
                return

    async def _report_adopted(self, promoted: Promoted) -> None:
        metadata = promoted.live["metadata"]
        now = await self.member.get(promoted.resource, metadata["name"], namespace=promoted.ref.namespace)
        # Compare specs, because even an annotation change increments a Deployment's generation.
        same = now["metadata"]["uid"] == metadata["uid"] and json_equal(now.get("spec"), promoted.live.get("spec"))
        self.report(f"{promoted.ref} is adopted in {self.cluster}{', unchanged' if same else ''}.")

    async def _roll_back(self, promotion: Promotion, created: Sequence[Promoted]) -> str:
        """Delete the templates and orphan the member's objects. Return a description of the result."""
        try:
            for promoted in reversed(created):
                metadata = promoted.template["metadata"]
                with contextlib.suppress(NotFound):
                    await self.federation.delete(
                        promoted.resource, metadata["name"], namespace=promoted.ref.namespace, options=_ORPHAN
                    )
            await until(
                self.federation,
                [obj.ref for obj in created],
                lambda placed: "" if placed.record is None else f"{placed.ref} is still being released",
                POLICY_SECONDS,
            )
            known = {policy["metadata"]["name"]: policy for policy in promotion.before}
            for policy in promotion.policies:
                name = policy["metadata"]["name"]
                selectors = [selector for selector in selectors_of(known.get(name)) if not is_probe(selector)]
                if selectors:
                    await _put(self.federation, {**policy, "spec": {**policy["spec"], "resourceSelectors": selectors}})
                    continue
                with contextlib.suppress(NotFound):
                    await self.federation.delete(policy_resource(policy), name, namespace=promotion.namespace)
        except (Unfinished, ApiError, TimeoutError) as error:
            return f"the rollback did not finish: {error}. Nothing was deleted in {self.cluster}; run it again"
        kept = promotion.namespace_template is not None
        return "all changes were rolled back" + (f", except for Namespace {promotion.namespace}" if kept else "")


def _former_managers(live: Object, programs: Collection[str]) -> list[Object]:
    entries = live["metadata"].get("managedFields") or ()
    return [
        entry
        for entry in entries
        if not entry.get("subresource") and entry.get("manager") not in (FIELD_MANAGER, HANDED_OVER, *programs)
    ]


def awaits_handover(live: Object, programs: Collection[str] = ()) -> bool:
    """Return whether a promotion was interrupted after the object's adoption."""
    return annotations_of(live).get(ADOPTED) == "true" and bool(_former_managers(live, programs))


def _is(policy: Object, namespace: str, name: str) -> bool:
    metadata = policy["metadata"]
    return (metadata.get("namespace") or "", metadata["name"]) == (namespace, name)


async def _put(federation: ApiClient, policy: Object) -> None:
    await federation.apply(policy_resource(policy), policy, field_manager="federate")
