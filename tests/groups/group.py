"""A named set of tests that runs in one pytest process."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).parents[2]
_IMPORTS_A_SIMULATION = re.compile(r"^from tests\.(federations\.simulated|operators)\b", re.MULTILINE)


@dataclass(frozen=True)
class Group:
    minutes: int
    """Roughly how long it takes on two cores."""
    patterns: tuple[str, ...]
    """Test files and folders, as glob patterns relative to tests/. They run in the order of their names."""
    options: tuple[str, ...] = ()
    environment: Mapping[str, str] = field(default_factory=dict)
    excluded: tuple[str, ...] = ()
    """Patterns of files that belong to another group."""
    on_hosts: bool = False
    """Whether it runs on local machines. It then gets a temporary disk."""
    has_own_root: bool = False
    """Whether it creates machines from another root file system, which lacks the subnet reservations in /run."""

    @property
    def runs_alone(self) -> bool:
        """Return whether it could take the subnet of another group, or its own workers leave no core to one."""
        return self.has_own_root or any(option.startswith("-n") for option in self.options)

    @property
    def is_simulated(self) -> bool:
        """Return whether it runs simulated federations, or an operator's commands on simulated hosts."""
        return not self.on_hosts and any(
            file.startswith("tests/unit/federation/simulated/")
            or (file.startswith("tests/soak/") and _IMPORTS_A_SIMULATION.search((ROOT / file).read_text()))
            for file in self.files()
        )

    def files(self) -> list[str]:
        return sorted(_test_files(self.patterns) - _test_files(self.excluded))


def _test_files(patterns: tuple[str, ...]) -> set[str]:
    paths = [path for pattern in patterns for path in ROOT.glob(f"tests/{pattern}")]
    files = [file for path in paths for file in (path.rglob("test_*.py") if path.is_dir() else [path])]
    return {str(file.relative_to(ROOT)) for file in files}
