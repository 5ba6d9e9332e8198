"""The kinds whose objects a cluster cannot list now, for example because an APIService or a webhook is down. Pure."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from cluster.wording import printable

UNAVAILABLE = "the API is unavailable"
_SHOWN, _REASON_LENGTH = 5, 200


@dataclass(frozen=True, slots=True)
class Unread:
    reasons: Mapping[str, str] = field(default_factory=dict)
    """By GROUP/VERSION if not even its kinds are known, and otherwise by KIND.GROUP."""
    served: frozenset[str] = frozenset()
    """The kinds that discovery has listed. Another version of their group may be unavailable."""

    def __bool__(self) -> bool:
        return bool(self.reasons)

    def __str__(self) -> str:
        named = [f"{name} ({why[:_REASON_LENGTH]})" for name, why in sorted(self.reasons.items())]
        more = f" and {len(named) - _SHOWN} more" if len(named) > _SHOWN else ""
        return printable(", ".join(named[:_SHOWN]) + more)

    @property
    def names(self) -> tuple[str, ...]:
        return as_tags(self.reasons)

    @property
    def scopes(self) -> set[str]:
        """The kinds and the groups."""
        return {name.partition("/")[0] for name in self.reasons}

    def hides(self, kind: str) -> bool:
        """Return whether objects of KIND.GROUP may exist without having been read."""
        return kind in self.reasons or (kind not in self.served and kind.partition(".")[2] in self.scopes)

    def among(self, kinds: Iterable[str]) -> tuple[str, ...]:
        return as_tags(filter(self.hides, kinds))


def as_tags(names: Iterable[str]) -> tuple[str, ...]:
    """Return the names as a backup records them. An aggregated API server can give its kinds any name."""
    return tuple(sorted({re.sub(r"[^\w./-]", "_", name[:253], flags=re.ASCII) for name in names}))
