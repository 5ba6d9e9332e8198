"""Cluster affinity: selects clusters by name, labels, provider, region and zone. Pure."""

from collections.abc import Iterable
from dataclasses import dataclass

from cluster.machinery.labels import Selector, selector_of
from cluster.machinery.objects import Object
from federation.placement.members import Member

EVERY_LABEL = Selector()


@dataclass(frozen=True, slots=True)
class FieldRequirement:
    key: str
    """provider, region or zone. A multi-zone cluster matches each of its zones."""
    operator: str
    """In or NotIn."""
    values: frozenset[str]

    def matches(self, member: Member) -> bool:
        actual = {"provider": (member.provider,), "region": (member.region,), "zone": member.zones}[self.key]
        inside = any(value in self.values for value in actual)
        return inside if self.operator == "In" else not inside


@dataclass(frozen=True, slots=True)
class Affinity:
    """Selects the clusters that satisfy all given criteria. An empty affinity selects all."""

    names: frozenset[str] = frozenset()
    exclude: frozenset[str] = frozenset()
    labels: Selector = EVERY_LABEL
    fields: tuple[FieldRequirement, ...] = ()
    group: str = ""
    """The affinityName of an ordered group."""
    allowed: "Affinity | None" = None
    """The clusters to which the object's namespace is restricted."""
    refusal: str = ""
    """Why no cluster is selected."""

    def matches(self, member: Member) -> bool:
        return self.why_not(member) is None

    def why_not(self, member: Member) -> str | None:
        """Return a user-facing reason why the cluster is not selected, or None if it is."""
        if self.refusal:
            return self.refusal
        if self.allowed is not None and not self.allowed.matches(member):
            return "not among the clusters allowed for the namespace"
        if member.name in self.exclude:
            return "excluded by the policy"
        if self.names and member.name not in self.names:
            return "not among the clusters the policy names"
        if not self.labels.matches(member.labels):
            return f"its labels do not match {self.labels}"
        for requirement in self.fields:
            if not requirement.matches(member):
                listed = ", ".join(sorted(requirement.values))
                return f"its {requirement.key} is {'not one' if requirement.operator == 'In' else 'one'} of {listed}"
        return None


EVERYWHERE = Affinity()


def affinity_of(fields: Object | None) -> Affinity:
    """Parse a policy's clusterAffinity. Raises ValueError for an invalid selector."""
    fields = fields or {}
    selector = fields.get("labelSelector")
    return Affinity(
        names=frozenset(fields.get("clusterNames") or ()),
        exclude=frozenset(fields.get("exclude") or ()),
        labels=EVERY_LABEL if selector is None else selector_of(selector),
        fields=tuple(_fields(fields.get("fieldSelector") or ())),
        group=fields.get("affinityName") or "",
    )


def _fields(expressions: Iterable[Object]) -> Iterable[FieldRequirement]:
    for expression in expressions:
        if expression["key"] not in ("provider", "region", "zone") or expression["operator"] not in ("In", "NotIn"):
            raise ValueError(
                f"{expression['key']} {expression['operator']} is not a field selector: "
                "use provider, region or zone with In or NotIn"
            )
        yield FieldRequirement(expression["key"], expression["operator"], frozenset(expression.get("values") or ()))
