"""A host's files come from the templates of its release, and never from templates that a host supplied."""

import json
import shutil

import pytest

from cluster.stored_formats import TEMPLATES
from provisioner.bundle import build
from provisioner.bundle.architectures import Architecture
from provisioner.bundle.archive import join_segments, write_segment
from provisioner.bundle.download import file_sha256
from provisioner.bundle.files import export_bundle, forget_imported, import_bundle, imported_digests
from provisioner.bundle.model import Bundle
from provisioner.bundle.templates import IN_RELEASE, PLAYBOOKS, Templates, certificates_only, templates_in
from provisioner.bundle.versions import UNKNOWN_VERSIONS
from provisioner.errors import InventoryError
from provisioner.facts.host_facts import HostFacts
from provisioner.phases.configure_hosts import wanted_inputs
from provisioner.phases.settings import templates as lookup
from provisioner.phases.settings.templates import keep_templates, templates_of
from provisioner.releases import keep_release
from provisioner.sharing.archive import read_files
from provisioner.state_files import NewerVersionError
from tests.unit.provisioner.counted_work import run_of

DIGEST = "c" * 16
INSTALLED, OTHER = templates_in(PLAYBOOKS), Templates({"site.yml": "of another version"})


def run_with(folder, *checksums):
    """Return a run in which each host reports one of these checksums for the release."""
    run = run_of(folder, 2)
    for host, checksum in zip(run.spec.hosts, checksums, strict=False):
        run.facts[host.name] = HostFacts(releases={DIGEST: UNKNOWN_VERSIONS}, declared_templates={DIGEST: checksum})
    return run


def exported(folder, **header):
    """Return an exported release that has the templates OTHER."""
    (tree := folder / "tree").mkdir()
    release = build.release_metadata(DIGEST, Architecture.AMD64, {}) | {"templates": OTHER.checksum}
    for name, content in (("release.json", release), ("packages.json", {})):
        (tree / name).write_text(json.dumps(content))
    OTHER.write(tree / IN_RELEASE)
    (tree / IN_RELEASE).write_text(json.dumps(json.loads((tree / IN_RELEASE).read_text()) | header))
    write_segment(tree, folder / "segment")
    join_segments([folder / "segment"], archive := Bundle(DIGEST, folder).archive(Architecture.AMD64))
    export_bundle(Bundle(DIGEST, folder, {Architecture.AMD64: file_sha256(archive)}), folder / "exported")
    return folder / "exported"


def test_templates_are_part_of_the_digest(tmp_path, monkeypatch):
    before = build.expected_digest(tmp_path)
    monkeypatch.setattr(build, "templates_in", lambda _: OTHER)

    assert build.expected_digest(tmp_path) != before


def test_release_that_is_not_built_yet_has_the_installed_templates(tmp_path):
    assert templates_of(run_with(tmp_path), DIGEST) == INSTALLED


def test_release_without_templates_gets_only_certificates_whatever_another_host_claims(tmp_path):
    run = run_with(tmp_path, "", INSTALLED.checksum)

    keep_templates(run, DIGEST, templates_of(run, DIGEST))

    assert templates_of(run, DIGEST) == certificates_only()
    assert read_files(run.home) == {}


def test_colleague_with_another_version_and_no_archive_gets_the_templates_from_the_state(tmp_path, monkeypatch):
    creator, colleague = (run_with(tmp_path / name, INSTALLED.checksum) for name in ("creator", "colleague"))
    keep_templates(creator, DIGEST, templates_of(creator, DIGEST))
    for later in (DIGEST, "d" * 16, "e" * 16):  # hosts keep older releases, and can return to them
        keep_release(creator.home, Bundle(later))
    shutil.copytree(creator.home.path, colleague.home.path)
    inputs = wanted_inputs(colleague, DIGEST)
    monkeypatch.setattr(lookup, "templates_in", lambda _: OTHER)

    assert f"release-contents/{DIGEST}.templates" in read_files(creator.home)
    assert templates_of(colleague, DIGEST) == INSTALLED
    assert wanted_inputs(colleague, DIGEST) == inputs
    assert templates_of(run_with(tmp_path / "colleague", "", "forged"), DIGEST) == INSTALLED


def test_unknown_templates_are_rejected_until_the_release_is_imported(tmp_path):
    run = run_with(tmp_path / "home", OTHER.checksum)
    with pytest.raises(InventoryError, match=f"the templates of release {DIGEST} are not on this machine"):
        templates_of(run, DIGEST)

    import_bundle(exported(tmp_path), run.home.cache)
    keep_templates(run, DIGEST, templates_of(run, DIGEST))
    forget_imported(run.home.cache, DIGEST)

    assert list((run.home.cache / "imported").iterdir()) == []
    assert templates_of(run, DIGEST) == OTHER


def test_templates_that_need_newer_variables_are_rejected(tmp_path):
    with pytest.raises(NewerVersionError) as rejected:
        import_bundle(exported(tmp_path, format=TEMPLATES.number + 1, hanse="9.0.0"), tmp_path / "cache")

    assert rejected.value.next_step == "Use Hanse 9.0.0 or newer."
    assert imported_digests(tmp_path / "cache") == []
