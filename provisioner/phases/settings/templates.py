"""
Find the templates of a release. They can run code on the operator's machine, so none are ever taken from a host.

A host reports only their checksum, which selects among templates that this machine trusts. See decision 0029.
"""

from provisioner.bundle.templates import (
    PLAYBOOKS,
    Templates,
    certificates_only,
    read_templates,
    templates_file,
    templates_in,
)
from provisioner.errors import InventoryError
from provisioner.releases import contents_directory
from provisioner.run import Run


def templates_of(run: Run, release: str) -> Templates:
    """
    Return the release's templates: from the cluster's state, from an imported bundle, or from the installed Hanse.

    A release that no host has yet is otherwise taken for the installed one. Raises ProvisionError.
    """
    for directory in (contents_directory(run.home), run.home.cache / "imported"):
        if templates := read_templates(templates_file(directory, release)):
            return templates
    declared, installed = _declared(run, release), templates_in(PLAYBOOKS)
    if "" in declared:
        return certificates_only()
    if declared - {installed.checksum}:
        raise InventoryError(
            f"the templates of release {release} are not on this machine",
            why="they differ from those of the installed Hanse, and a copy from a host could run code here",
            next_step="Import the release with `provision bundle import FILE`, or run this command with the version "
            f"of Hanse that /opt/hanse/releases/{release}/release.json names on the hosts.",
        )
    return installed


def keep_templates(run: Run, release: str, templates: Templates) -> None:
    """Store a release's own templates in the state, for colleagues, rollbacks and later versions of Hanse."""
    path = templates_file(contents_directory(run.home), release)
    if templates.checksum in _declared(run, release) and not path.exists():
        templates.write(path)


def _declared(run: Run, release: str) -> set[str]:
    return {facts.declared_templates.get(release, "") for facts in run.facts.values() if release in facts.releases}
