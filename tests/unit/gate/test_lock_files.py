"""The lock files agree with pyproject.toml and with each other."""

import re
import tomllib
from pathlib import Path

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

ROOT = Path(__file__).parents[3]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
DEVELOPMENT, HOSTS = ROOT / "requirements-dev.lock", ROOT / "provisioner/bundle/requirements.lock"
AUTOSCALER = HOSTS.with_name("autoscaler.lock")


def pins(lock: Path) -> dict[str, str]:
    return dict(re.findall(r"^([\w.-]+)==(\S+)", lock.read_text(), re.MULTILINE))


def test_every_dependency_is_locked_within_its_range() -> None:
    locked = pins(DEVELOPMENT)
    for line in [
        *PROJECT["dependencies"],
        *(text for extra in PROJECT["optional-dependencies"].values() for text in extra),
    ]:
        requirement = Requirement(line)
        version = locked.get(canonicalize_name(requirement.name))
        assert version, f"{line} is not locked; run `make lock UPGRADE=`"
        assert version in requirement.specifier, f"{line} is locked at {version}; run `make lock UPGRADE=`"


def test_development_uses_the_versions_that_hosts_run() -> None:
    hosts, development = pins(HOSTS), pins(DEVELOPMENT)

    assert hosts
    assert {name: development.get(name) for name in hosts} == hosts
    assert pins(AUTOSCALER).items() <= development.items()


def test_only_packages_whose_other_versions_break_hanse_are_pinned_for_users() -> None:
    pinned = [Requirement(line).name for line in PROJECT["dependencies"] if "==" in line]
    assert pinned == ["aiohttp", "cel-expr-python"]


def test_lock_files_name_no_package_index() -> None:
    assert "://" not in DEVELOPMENT.read_text() + HOSTS.read_text() + AUTOSCALER.read_text()
