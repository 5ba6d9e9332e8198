"""
`python -m tests.structure`, a part of `make lint`: no modules import each other in a circle, and no folder is too full.

Imports inside functions and those for types alone count: who reads a module has to read them, too.
"""

import ast
import sys
from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path

PACKAGES = ("cluster", "federation", "inventory", "provisioner")
FULL = 25
"""Modules of a folder, those below it left out."""


def modules(root: Path) -> dict[str, Path]:
    """By dotted name; what builds generate is left out."""
    found = {}
    for path in sorted(path for room in PACKAGES for path in (root / room).rglob("*.py")):
        if "generated" not in path.parts:
            found[".".join(path.relative_to(root).with_suffix("").parts).removesuffix(".__init__")] = path
    return found


def imports(source: str, known: Collection[str]) -> Iterator[str]:
    """Which of the known modules a module takes something from."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            yield from (name.name for name in node.names if name.name in known)
        elif isinstance(node, ast.ImportFrom) and node.module:
            for name in node.names:
                found = f"{node.module}.{name.name}"
                yield from (found,) if found in known else (node.module,) if node.module in known else ()


def circles(graph: Mapping[str, set[str]]) -> list[list[str]]:
    """Modules that lead back to themselves: whoever imports nothing that is left, or is imported by nobody, is none."""
    left = {name: set(to) for name, to in graph.items()}
    while True:
        imported = {name for to in left.values() for name in to}
        free = {name for name, to in left.items() if not to or name not in imported}
        if not free:
            break
        left = {name: to - free for name, to in left.items() if name not in free}
    return [[name, *sorted(to)] for name, to in sorted(left.items())]


def main() -> int:
    found = modules(Path(__file__).parents[1])
    graph = {name: set(imports(path.read_text(), found.keys())) - {name} for name, path in found.items()}
    faults = [f"{name} is in a circle of imports, by {', '.join(to)}" for name, *to in circles(graph)]
    sizes = Counter(path.parent for path in found.values() if path.name != "__init__.py")
    faults += [f"{folder} has {size} modules, {FULL} at most" for folder, size in sorted(sizes.items()) if size > FULL]
    print(*faults, sep="\n", end="\n" if faults else "")
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main())
