"""The settings that a cluster keeps although its inventory does not state them and the default differs."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final

ON_MASTERS: Final = "/etc/kubernetes/hanse-defaults.json"
"""The copy that `provision adopt` reads."""
_EXCEPTIONS: Final = "exceptions"


@dataclass(frozen=True, kw_only=True, slots=True)
class KeptSettings:
    """All clusters have the same defaults. A new cluster keeps nothing, and an upgraded one only its exceptions."""

    exceptions: Mapping[str, Any] = field(default_factory=dict)
    """The path of a setting, such as `hardening.deny_external_ips` -> the value that the workloads need."""
    earlier: Mapping[str, Any] | None = None
    """What an earlier version stored as the cluster's defaults. They apply until the upgrade, and after a rollback."""
    is_upgraded: bool = False
    left_release: str = ""
    """The release that the upgrade has replaced. Going back to it restores `earlier`."""

    @property
    def awaits_upgrade(self) -> bool:
        return self.earlier is not None and not self.is_upgraded

    def for_masters(self) -> str:
        """Return the content of ON_MASTERS, which does not change before the upgrade."""
        return json.dumps(self.earlier if self.awaits_upgrade else {_EXCEPTIONS: self.exceptions}, indent=1) + "\n"

    @classmethod
    def from_master(cls, content: bytes) -> "KeptSettings":
        """Reverse `for_masters`. Raises ValueError or TypeError."""
        stored = dict(json.loads(content))
        if stored.keys() == {_EXCEPTIONS}:
            return cls(exceptions=dict(stored[_EXCEPTIONS]))
        if "hardening" not in stored:
            raise ValueError(f"it has the unknown keys {', '.join(stored)}")
        return cls(earlier=stored)


NOTHING_KEPT: Final = KeptSettings()
