"""The values of `--prefer`, which choose between the members' versions of an object. Pure."""

from collections.abc import Iterable
from dataclasses import dataclass

from cluster.api.resources import Resource
from federation.api.refs import Ref


@dataclass(frozen=True, slots=True)
class Preference:
    cluster: str
    kind: str = ""
    """Empty if the preference is for all objects."""
    namespace: str = ""
    name: str = ""

    def names(self, ref: Ref, resource: Resource) -> bool:
        kinds = {ref.kind.lower(), f"{ref.kind.lower()}.{ref.group}", resource.plural, resource.qualified}
        return self.name == ref.name and self.namespace in ("", ref.namespace) and self.kind in kinds


def parse_preference(text: str) -> Preference:
    """Parse CLUSTER or [NAMESPACE/]KIND/NAME=CLUSTER. Raises ValueError."""
    target, equals, cluster = text.rpartition("=")
    if not equals:
        return Preference(cluster)
    parts = target.split("/")
    if len(parts) not in (2, 3) or not all([*parts, cluster]):
        raise ValueError(f"--prefer={text} is neither CLUSTER nor [NAMESPACE/]KIND/NAME=CLUSTER")
    return Preference(cluster, parts[-2].lower(), parts[0] if len(parts) == 3 else "", parts[-1])


def preferred_clusters(texts: Iterable[str], ref: Ref, resource: Resource) -> tuple[list[str], list[str]]:
    """Return the clusters that are preferred for this object, and those that are preferred for all objects."""
    preferences = list(map(parse_preference, texts))
    return (
        [preference.cluster for preference in preferences if preference.names(ref, resource)],
        [preference.cluster for preference in preferences if not preference.kind],
    )
