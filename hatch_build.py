"""
Hatch build hook that runs the code generators for every wheel, sdist and editable install.

A generator is a `build_*.py` module under cluster/. It writes to a `generated/` folder, which git ignores.
"""

import os
import subprocess
import sys
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class GeneratedFiles(BuildHookInterface[Any]):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Run the generators before files are collected. Raises CalledProcessError if one fails."""
        root = Path(self.root)
        # Keep the existing value: an isolated build finds its packages through PYTHONPATH.
        search = os.pathsep.join(filter(None, (str(root), os.environ.get("PYTHONPATH"))))
        for generator in sorted(root.glob("cluster/**/build_*.py")):
            module = ".".join(generator.relative_to(root).with_suffix("").parts)
            argv = [sys.executable, "-m", module]
            subprocess.run(argv, cwd=root, env={**os.environ, "PYTHONPATH": search}, check=True, stdout=sys.stderr)
