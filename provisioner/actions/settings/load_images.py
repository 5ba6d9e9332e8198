"""`provision images load`: import image archives on every node."""

from collections.abc import Sequence

from inventory.model import HostSpec, Role
from provisioner.execution.fan_out import for_each
from provisioner.phases.connect import connect_hosts
from provisioner.phases.settings.image_archive import ImageArchive
from provisioner.phases.settings.images import import_archive
from provisioner.run import Run


async def load_images(run: Run, archives: Sequence[ImageArchive]) -> None:
    """Raises ProvisionError if a node is unreachable or rejects an archive."""
    nodes = run.spec.with_role(Role.NODE)

    async def one(host: HostSpec) -> None:
        for archive in archives:
            await import_archive(run.transport(host), archive)
            run.progress.line(f"imported {', '.join(archive.images)}", host.name)

    with run.progress.phase("Load images"):
        await connect_hosts(run, nodes, booting=False)
        await for_each(nodes, one)
