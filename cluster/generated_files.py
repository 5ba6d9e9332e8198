"""
Check that the generated modules and data exist. They are created by the package build, not kept in the source.

By convention, a generator `build_NAME.py` writes to the `generated` directory next to it.
"""

from pathlib import Path

REINSTALL_HINT = "Install Hanse from its source (`pip install SOURCE`, or `make setup` there) instead of copying it."


def missing_generated(package: Path = Path(__file__).parent) -> list[Path]:
    """Return the `generated` directories under `package` that are missing or empty."""
    folders = {generator.with_name("generated") for generator in package.rglob("build_*.py")}
    return sorted(folder for folder in folders if not any(path.stat().st_size for path in folder.glob("*.*")))
