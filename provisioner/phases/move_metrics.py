"""Move Prometheus's stored metrics to the master that takes it over, before the earlier one is cleaned or deleted."""

import tempfile
from functools import partial

from inventory.model import HostSpec
from provisioner.errors import HostUnreachableError
from provisioner.facts.host_facts import PROMETHEUS_UNIT
from provisioner.operations.units import stop_units
from provisioner.run import Run
from provisioner.transports.base import CHUNK_SIZE

METRICS_DIR = "/var/lib/hanse/prometheus"
_UNPACK = """
rm -rf "$1.incoming" && mkdir -m 0750 "$1.incoming" && tar -xf - --no-same-owner -C "$1.incoming" &&
chown -Rh hanse-prometheus: "$1.incoming" && rm -rf "$1" && mv "$1.incoming" "$1" && sync -f "$1" ||
{ rm -rf "$1.incoming"; exit 1; }
"""


async def move_metrics(run: Run, source: HostSpec, target: HostSpec) -> None:
    """Stop Prometheus on both hosts, and copy its data if `source` is connected and has any. Raises ProvisionError."""
    old = run.transports.get(source.name)
    if old is None or (await old.run(["test", "-d", METRICS_DIR])).exit_code:
        return
    without = f"To continue without the earlier metrics, delete {METRICS_DIR} on {source.name} first."
    if (new := run.transports.get(target.name)) is None:
        raise HostUnreachableError(
            f"{target.name} is unreachable",
            why="it takes over Prometheus and its metrics",
            next_step=f"Restore the host, then run the command again. {without}",
            host=target.name,
        )
    run.progress.line(f"copy the metrics from {source.name}", target.name)
    for transport in (old, new):
        await stop_units(transport, (PROMETHEUS_UNIT,))
    next_step = f"Check the free space on the host, then run the command again. {without}"
    with tempfile.TemporaryFile(dir=run.home.path) as archive:

        def take(chunk: bytes) -> None:
            archive.write(chunk)

        packed = await old.stream_out(["tar", "-cf", "-", "-C", METRICS_DIR, "."], take)
        packed.checked("cannot read the metrics", next_step, source.name)
        archive.seek(0)
        chunks = iter(partial(archive.read, CHUNK_SIZE), b"")
        unpacked = await new.stream_in(["sh", "-c", _UNPACK, "sh", METRICS_DIR], chunks)
        unpacked.checked("cannot store the metrics", next_step, target.name)
