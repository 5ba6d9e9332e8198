"""Read a container's termination message from its message file or the end of its log."""

from pathlib import Path

from cluster.kubelet.containers.logs import LogFormatter, LogOptions, tail_offset
from cluster.kubelet.runtime.interface import TERMINATION_PATH_ANNOTATION, TERMINATION_POLICY_ANNOTATION, Container
from cluster.process.file_trees import open_regular

MAX_BYTES = 4096
LOG_LINES, LOG_BYTES = 80, 2048
NEVER_RAN = ("ContainerCannotRun", "StartError")
"""Exit reasons of containers that never ran and so have no log."""


def read_termination_message(run: Container) -> str:
    """Return the termination message, or an empty string if the file is unreadable. Blocking."""
    path = run.annotations.get(TERMINATION_PATH_ANNOTATION)
    policy = run.annotations.get(TERMINATION_POLICY_ANNOTATION)
    text = ""
    for mount in run.mounts:
        if path and mount.container_path == path:
            text = _end_of(Path(mount.host_path))
    began = run.reason not in NEVER_RAN
    if not text and policy == "FallbackToLogsOnError" and run.exit_code != 0 and began and run.log_path:
        text = log_tail(Path(run.log_path))
    return text


def _end_of(path: Path) -> str:
    try:
        with open_regular(path) as file:
            file.seek(max(0, file.seek(0, 2) - MAX_BYTES))
            return file.read(MAX_BYTES).decode(errors="replace")
    except OSError:
        return ""


def log_tail(path: Path) -> str:
    """Return the last lines of a CRI log without their prefixes."""
    try:
        with path.open("rb") as file:
            end = file.seek(0, 2)
            start = file.seek(tail_offset(file, LOG_LINES, end))
            entries = file.read(end - start).split(b"\n")
    except OSError:
        return ""
    text = b"".join(map(LogFormatter(LogOptions()).format, entries))
    return text[-LOG_BYTES:].decode(errors="replace")
