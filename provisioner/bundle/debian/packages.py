"""Debian package records: parse them from an index and resolve the libraries that they depend on. No I/O."""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass

from provisioner.bundle.debian.versions import compare_versions

_DEPENDENCY = re.compile(r"\s*(?P<name>[^\s:(|]+)(?::\w+)?\s*(?:\((?P<relation>[<>=]+)\s*(?P<version>[^)\s]+)\s*\))?")
_LIBRARY = re.compile(r"(?!.*-(bin|common|modules-db|data|config|extra)$)(?!libjs-)(lib|zlib).*")
"""Packages of shared libraries. Other dependencies, such as adduser, only serve an installation with dpkg."""


@dataclass(frozen=True, slots=True)
class Package:
    name: str
    version: str
    suite: str
    """For example trixie or trixie-security."""
    path: str
    """Of the .deb file, relative to the mirror."""
    sha256: str
    depends: str = ""
    """The Depends field of the index. The lock file omits it."""

    @property
    def release(self) -> str:
        """The code name of the Debian release, for example trixie."""
        return self.suite.partition("-")[0]


Lookup = Callable[[str, str], Package]
"""Return the newest package for a Debian release and a package name."""


def parse_stanzas(text: str) -> Iterator[dict[str, str]]:
    """Parse the deb822 format. Field names are returned in lower case."""
    for block in re.split(r"\n[ \t]*\n", text):
        fields: dict[str, str] = {}
        name = ""
        for line in block.splitlines():
            if line.startswith((" ", "\t")) and name:
                fields[name] += "\n" + line.strip()
            elif ":" in line and not line.startswith("#"):
                name, _, value = line.partition(":")
                name = name.lower()
                fields[name] = value.strip()
        if fields:
            yield fields


def find_packages(index: str, name: str, suite: str) -> Iterator[Package]:
    """Yield every version of a package in a Packages file, without parsing the other 70,000 stanzas."""
    heading = f"Package: {name}\n"
    start = index.find(heading)
    while start >= 0:
        if start == 0 or index[start - 1] == "\n":
            end = index.find("\n\n", start)
            [fields] = parse_stanzas(index[start : end if end >= 0 else None])
            depends = ", ".join(filter(None, (fields.get("pre-depends"), fields.get("depends"))))
            yield Package(name, fields["version"], suite, fields["filename"], fields["sha256"], depends)
        start = index.find(heading, start + 1)


def with_libraries(selected: Mapping[str, Package], added: Iterable[Package], lookup: Lookup) -> dict[str, Package]:
    """
    Return `selected` with the `added` packages and the libraries that they need.

    A selected library is kept if it is new enough. Otherwise it comes from the Debian release of the package that
    needs it, which is safe because a newer library with the same package name is backward compatible.
    """
    pending = list(added)
    result = {**selected, **{package.name: package for package in pending}}
    while pending:
        package = pending.pop(0)
        for name, minimum in _library_dependencies(package):
            if name not in result or (minimum and compare_versions(result[name].version, minimum) < 0):
                library = lookup(package.release, name)
                if library != result.get(name):
                    result[name] = library
                    pending.append(library)
    return dict(sorted(result.items()))


def _library_dependencies(package: Package) -> Iterator[tuple[str, str]]:
    """Yield the name and minimum version of each library. Of alternatives, the first is used."""
    for dependency in package.depends.split(","):
        if (match := _DEPENDENCY.match(dependency)) and _LIBRARY.fullmatch(match["name"]):
            yield match["name"], match["version"] if match["relation"] in (">=", ">>", "=") else ""
