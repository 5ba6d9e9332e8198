"""The file that `provision` writes for a host's reports. A host without it reports nothing."""

from pathlib import Path

import msgspec

from cluster import settings

PATH = Path(settings.KUBERNETES_DIR, "host-report.json")


class Configuration(msgspec.Struct, frozen=True):
    is_node: bool
    masters: dict[str, str]
    quota_bytes: int
    snapshot_interval: int
    """In minutes; 0 if there are no snapshots."""


def read_configuration(path: Path = PATH) -> Configuration | None:
    """Raises OSError or ValueError."""
    try:
        return msgspec.json.decode(path.read_bytes(), type=Configuration)
    except FileNotFoundError:
        return None
