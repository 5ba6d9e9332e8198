"""The `provision images` commands."""

import shutil
import sys
import tempfile
from pathlib import Path

import click

from inventory.model import Role
from provisioner.actions.settings.load_images import load_images
from provisioner.cli.frame import ASK_BECOME_PASS, JSON, working_on
from provisioner.phases.settings.image_archive import read_archive


@click.group()
def images() -> None:
    """Put container images on the nodes without a registry."""


@images.command()
@click.argument("name")
@click.argument("archives", nargs=-1, required=True, metavar="ARCHIVE...")
@JSON
@ASK_BECOME_PASS
def load(name: str, archives: tuple[str, ...], as_json: bool) -> None:
    """
    Import image archives on every node.

    An archive is the output of `docker save` or `podman save`, optionally compressed with gzip. `-` reads one from
    standard input, as in `docker save app:1 | provision images load dev -`.
    """
    with (
        working_on(name, as_json, changes=False) as work,
        tempfile.TemporaryDirectory(prefix="hanse-images-") as folder,
    ):
        piped = Path(folder, "standard-input")
        if "-" in archives:
            with piped.open("wb") as file:
                shutil.copyfileobj(sys.stdin.buffer, file)
        loaded = [read_archive(piped if path == "-" else Path(path)) for path in archives]
        run = work.run()
        work.finish(run, load_images(run, loaded))
        names = [image for archive in loaded for image in archive.images]
        nodes = [host.name for host in run.spec.with_role(Role.NODE)]
        work.print_result(f"Loaded {', '.join(names)} on every node.", images=names, nodes=nodes)
