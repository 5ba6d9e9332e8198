"""Find missing packages of an optional extra (`pip install "hanse[operator]"`) and the command to install them."""

import importlib.metadata
import re

_REQUIREMENT = re.compile(r"([\w.-]+).*;.*\bextra == ['\"]([\w.-]+)['\"]")


def missing_packages(extra: str) -> list[str]:
    """Return the missing packages in declaration order. Empty if Hanse is not installed as a package, as on hosts."""
    try:
        declared = importlib.metadata.requires("hanse") or []
    except importlib.metadata.PackageNotFoundError:
        return []
    requirements = [match.groups() for requirement in declared if (match := _REQUIREMENT.match(requirement))]
    return [name for name, of in requirements if of == extra and not _is_installed(name)]


def install_command(extra: str) -> str:
    """Return the pip command for an extra, quoted because some shells expand brackets."""
    return f'pip install "hanse[{extra}]"'


def require_extra(extra: str, requester: str) -> None:
    """Exit with a one-line message if the extra is not installed. Call this before importing its packages."""
    if missing_packages(extra):
        raise SystemExit(f"{requester} needs more packages: {install_command(extra)}")


def _is_installed(package: str) -> bool:
    try:
        importlib.metadata.distribution(package)
    except importlib.metadata.PackageNotFoundError:
        return False
    return True
