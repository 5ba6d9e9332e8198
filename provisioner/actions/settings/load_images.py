"""`provision images load`: import image archives on every node."""

from collections.abc import Sequence

from inventory.model import HostSpec, Role
from provisioner.errors import ProvisionError
from provisioner.execution.fan_out import for_each
from provisioner.phases.connect import connect_hosts
from provisioner.phases.gather_facts import gather_facts
from provisioner.phases.settings.image_archive import ImageArchive
from provisioner.phases.settings.images import import_archive
from provisioner.run import Run


async def load_images(run: Run, archives: Sequence[ImageArchive]) -> None:
    """Raises ProvisionError if a node is unreachable or rejects an archive, or if no node can run an image."""
    nodes, runnable = run.spec.with_role(Role.NODE), set[str]()

    async def one(host: HostSpec) -> None:
        for archive in archives:
            runnable.update(await import_archive(run, host, archive))
            run.progress.line(f"imported {', '.join(archive.images)}", host.name)

    with run.progress.phase("Load images"):
        await connect_hosts(run, nodes, booting=False)
        await gather_facts(run, nodes)
        await for_each(nodes, one)
        if foreign := [image for archive in archives for image in archive.images if image not in runnable]:
            raise ProvisionError(
                f"no node can run {', '.join(foreign)}",
                why="it was built for another architecture",
                next_step="Build it for the nodes, for example with `docker build --platform`, and load it again.",
            )
