"""A resource template to be placed, with its current context."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from cluster.machinery.objects import Object
from federation.api.refs import Ref
from federation.placement.kind_rules import NO_RULE, KindRule
from federation.placement.policies import PropagationPolicy
from federation.placement.record import Record
from federation.placement.reports import Report


@dataclass(frozen=True, slots=True)
class TemplateInfo:
    ref: Ref
    template: Object
    """The template as interpreted by its KindRule."""
    stored: Record | None
    """The stored Placement, which may belong to an earlier template with the same name."""
    policy: PropagationPolicy
    reports: Mapping[str, Report] = field(default_factory=dict)
    """The member reports by cluster."""
    rule: KindRule = NO_RULE

    @property
    def before(self) -> Record | None:
        """The previous placement of this template, or None if the stored one has a different UID."""
        same = self.stored is not None and self.stored.uid == self.template["metadata"]["uid"]
        return self.stored if same else None
