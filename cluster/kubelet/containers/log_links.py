"""
Maintain /var/log/containers: one symlink per container log, named after pod, namespace and container.

Log shippers such as Fluent Bit and Promtail read this directory. All functions block.
"""

import logging
from collections.abc import Container as Collection
from pathlib import Path

from cluster.machinery.objects import Object

log = logging.getLogger(__name__)

MAX_NAME = 255


def links_dir(log_dir: str) -> Path:
    return Path(log_dir).parent / "containers"


def link_log(log_dir: str, pod: Object, container: str, container_id: str, target: Path) -> None:
    """Create the symlink for a container's log. A failure is only logged."""
    metadata = pod["metadata"]
    stem = f"{metadata['name']}_{metadata['namespace']}_{container}"
    tail = f"-{container_id}.log"
    link = links_dir(log_dir) / f"{stem[: MAX_NAME - len(tail)]}{tail}"
    try:
        link.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
        link.unlink(missing_ok=True)
        link.symlink_to(target)
    except OSError as error:
        log.warning("cannot link %s for log shippers: %s", target, error)


def remove_dead_links(log_dir: str, alive: Collection[str]) -> None:
    """Remove dangling symlinks, except to the `alive` logs, which are briefly missing during rotation."""
    directory = links_dir(log_dir)
    for link in directory.glob("*.log") if directory.is_dir() else ():
        if link.is_symlink() and not link.exists() and str(link.readlink()) not in alive:
            link.unlink(missing_ok=True)
