"""Relationships between templates: dependencies, autoscaler targets and the objects that a policy selects."""

import logging
from collections.abc import Callable, Iterator

from cluster.machinery.objects import Object
from federation.api.refs import Ref, group_of, ref_of
from federation.caches.kind_rule_index import KindRuleIndex
from federation.caches.templates import Change, Templates
from federation.placement.dependencies import Reference, dependencies_of
from federation.placement.kind_rules import RuleError, evaluate_dependencies, read_as
from federation.placement.policies import OverridePolicy, PropagationPolicy
from federation.placement.workloads import pod_template

log = logging.getLogger(__name__)

DEFINITION, AUTOSCALER = (
    ("apiextensions.k8s.io", "CustomResourceDefinition"),
    ("autoscaling", "HorizontalPodAutoscaler"),
)
NAMESPACE = ("", "Namespace")


class RelatedObjects:
    def __init__(self, templates: Templates, rules: KindRuleIndex) -> None:
        self._templates, self._rules = templates, rules
        self._definitions: dict[tuple[str, str], Ref] = {}
        """CRD templates by the group and kind that they define."""
        self._targets: dict[Ref, Ref] = {}
        """The target of each autoscaler."""
        self._scaled: dict[Ref, int] = {}
        """Number of autoscalers for each object."""
        self.on_scaling: Callable[[Ref], None] = lambda _: None
        """Called for a workload that gains or loses an autoscaler."""
        templates.listen(self._on_template_change)

    def needed(self, ref: Ref, template: Object | None, policy: PropagationPolicy | None) -> frozenset[Ref]:
        """
        Return the object's dependencies: its namespace, its CRD and the objects that its Pods reference.

        Without the template, only the namespace and CRD are returned.
        """
        refs = set()
        if ref.namespace not in ("", "default"):
            refs.add(Ref(*NAMESPACE, "", ref.namespace))
        definition = self.definition_of(ref)
        if definition is not None:
            refs.add(definition)
        if template is not None and policy is not None and policy.propagate_dependencies:
            refs.update(
                Ref(group_of(reference.api_version), reference.kind, reference.namespace, reference.name)
                for reference in self.references(ref, template)
            )
        return frozenset(refs)

    def references(self, ref: Ref, template: Object) -> Iterator[Reference]:
        """Yield the objects that its Pods or its KindRule name."""
        rule = self._rules.of(ref.group, ref.kind)
        yield from dependencies_of(read_as(template, rule))
        try:
            yield from evaluate_dependencies(rule, template)
        except RuleError as error:
            log.warning("cannot determine the dependencies of %s with KindRule %s: %s", ref, rule.name, error)

    def definition_of(self, ref: Ref) -> Ref | None:
        """Return the CRD template of a custom resource."""
        return self._definitions.get((ref.group, ref.kind))

    def defined_by(self, definition: Ref) -> Iterator[Ref]:
        """Yield the custom resources that this CRD defines."""
        for (group, kind), ref in self._definitions.items():
            if ref == definition:
                yield from (ref_of(obj) for obj in self._templates.list_kind(group, kind))

    def is_autoscaled(self, ref: Ref) -> bool:
        return ref in self._scaled

    def autoscalers_of(self, ref: Ref) -> list[Ref]:
        return (
            [autoscaler for autoscaler, target in self._targets.items() if target == ref] if ref in self._scaled else []
        )

    def scaled_by(self, autoscaler: Ref) -> Ref | None:
        """Return an autoscaler's target, or None if the object is not an autoscaler."""
        return self._targets.get(autoscaler)

    def priority_of(self, ref: Ref) -> int:
        """Return the priority of the object's Pods. It is 0 if the PriorityClass is unset or unknown."""
        template = self._templates.get(ref)
        pod = pod_template(template) if template is not None else None
        name = ((pod or {}).get("spec") or {}).get("priorityClassName")
        priority_class = self._templates.get(Ref("scheduling.k8s.io", "PriorityClass", "", name)) if name else None
        value = (priority_class or {}).get("value")
        return value if isinstance(value, int) else 0

    def why_needed(self, ref: Ref, dependents: Iterator[Ref]) -> str:
        if (ref.group, ref.kind) == NAMESPACE:
            return "it contains objects placed there"
        if (ref.group, ref.kind) == DEFINITION:
            return "its custom resources are placed there"
        first = min(dependents, default=None)
        return f"{first.kind} {first.name} references it" if first is not None else "it is referenced there"

    def selected_by(self, policy: PropagationPolicy | OverridePolicy) -> Iterator[Ref]:
        if isinstance(policy, OverridePolicy) and not policy.selectors:
            yield from (ref_of(obj) for obj in self._templates.list(policy.namespace))
        for selector in policy.selectors:
            namespace = policy.namespace or selector.namespace
            of_kind = self._templates.list_kind(group_of(selector.api_version), selector.kind, namespace)
            for template in self._templates.list(namespace) if selector.is_any_kind else of_kind:
                if selector.specificity(template) is not None:
                    yield ref_of(template)

    def _on_template_change(self, ref: Ref, _change: Change) -> None:
        match ref.group, ref.kind:
            case kind if kind == DEFINITION:
                self._index_definition(ref)
            case kind if kind == AUTOSCALER:
                self._index_autoscaler(ref)
            case _:
                pass

    def _index_definition(self, ref: Ref) -> None:
        for kind in [kind for kind, definition_ref in self._definitions.items() if definition_ref == ref]:
            del self._definitions[kind]
        definition = self._templates.get(ref)
        if definition is not None:
            spec = definition["spec"]
            self._definitions[spec["group"], spec["names"]["kind"]] = ref

    def _index_autoscaler(self, ref: Ref) -> None:
        autoscaler = self._templates.get(ref)
        target = _target_of(autoscaler) if autoscaler is not None else None
        before = self._targets.pop(ref, None)
        if target is not None:
            self._targets[ref] = target
            self._scaled[target] = self._scaled.get(target, 0) + 1
        if before is not None:
            self._scaled[before] -= 1
            if not self._scaled[before]:
                del self._scaled[before]
        for scaled in (target, before):
            if scaled is not None:
                self.on_scaling(scaled)


def _target_of(autoscaler: Object) -> Ref:
    target = (autoscaler.get("spec") or {}).get("scaleTargetRef") or {}
    return Ref(
        group_of(target.get("apiVersion") or ""),
        target.get("kind") or "",
        autoscaler["metadata"].get("namespace") or "",
        target.get("name") or "",
    )
