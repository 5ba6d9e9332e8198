"""
The software bill of materials of a host release, in the CycloneDX format.

The components are read from the archive, because a build may use newer Debian packages than the lock file has.
"""

import email
import json
import re
from collections.abc import Iterator, Mapping
from email.message import Message
from pathlib import Path

from cyclonedx.model import HashAlgorithm, HashType, Property
from cyclonedx.model.bom import Bom
from cyclonedx.model.component import Component, ComponentType
from cyclonedx.model.license import DisjunctiveLicense, LicenseExpression
from cyclonedx.output.json import JsonV1Dot6
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator
from packageurl import PackageURL
from packaging.utils import canonicalize_name

from provisioner.bundle.architectures import Architecture
from provisioner.bundle.archive import read_members
from provisioner.bundle.builds import pinned_containerd
from provisioner.bundle.debian.lock import read_lock

_WHEEL_METADATA = re.compile(r"\./site-packages/[^/]+\.dist-info/METADATA")
_RELEASE, _PACKAGES = "./release.json", "./packages.json"


def bill_of_materials(archive: Path, file_sha256: str, commit: str) -> str:
    """Return the JSON document. `file_sha256` is the checksum of the exported file that contains the archive."""
    files = {
        member.name: content.read()
        for member, content in read_members(archive)
        if content and (member.name in (_RELEASE, _PACKAGES) or _WHEEL_METADATA.fullmatch(member.name))
    }
    release, packages = json.loads(files.pop(_RELEASE)), json.loads(files.pop(_PACKAGES))
    components = [
        *_packages(packages, Architecture(release["architecture"])),
        *(_python_package(email.message_from_bytes(metadata)) for metadata in files.values()),
    ]
    properties = {name: release[name] for name in ("digest", "architecture", "kubernetes")} | {"commit": commit}
    hanse = Component(
        type=ComponentType.APPLICATION,
        name="hanse",
        version=release["version"],
        bom_ref="hanse",
        licenses=[DisjunctiveLicense(id="Apache-2.0")],
        hashes=[_sha256(file_sha256)],
        properties=[Property(name=f"hanse:{name}", value=value) for name, value in properties.items()],
    )
    bom = Bom(components=components)
    bom.metadata.component = hanse
    bom.register_dependency(hanse, components)
    document = JsonV1Dot6(bom).output_as_string(indent=1) + "\n"
    if error := JsonStrictValidator(SchemaVersion.V1_6).validate_str(document):
        raise ValueError(f"the bill of materials does not match the schema of CycloneDX 1.6: {error}")
    return document


def _packages(versions: Mapping[str, str], architecture: Architecture) -> Iterator[Component]:
    """Only a package at its locked version has a known Debian release and checksum."""
    lock = read_lock()[architecture]
    pinned = pinned_containerd()
    for name, version in versions.items():
        if (name, version) == (pinned.name, pinned.version):
            purl = PackageURL("github", name, name, f"v{version}")
            hashes = [_sha256(each.sha256) for each in pinned.downloads if each.architecture == architecture]
            yield Component(name=name, version=version, purl=purl, bom_ref=str(purl), hashes=hashes)
            continue
        qualifiers, hashes = {"arch": architecture.value}, []
        if (locked := lock.get(name)) and locked.version == version:
            qualifiers = {"arch": Path(locked.path).stem.rpartition("_")[2], "distro": locked.suite.partition("-")[0]}
            hashes = [_sha256(locked.sha256)]
        purl = PackageURL("deb", "debian", name, version, qualifiers)
        yield Component(name=name, version=version, purl=purl, bom_ref=str(purl), hashes=hashes)


def _python_package(metadata: Message) -> Component:
    name, version = canonicalize_name(metadata["Name"]), metadata["Version"]
    purl = PackageURL("pypi", None, name, version)
    licenses = [LicenseExpression(expression) for expression in metadata.get_all("License-Expression", [])]
    return Component(name=name, version=version, purl=purl, bom_ref=str(purl), licenses=licenses)


def _sha256(checksum: str) -> HashType:
    return HashType(alg=HashAlgorithm.SHA_256, content=checksum)
