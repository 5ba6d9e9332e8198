"""The findings of `provision status` that an operator has acknowledged. They are part of the cluster's state."""

from datetime import date

from cluster.stored_formats import ACKNOWLEDGED
from provisioner.state import ClusterHome
from provisioner.state_files import read_stored, write_stored

_FILE = "acknowledged.json"


def read_acknowledged(home: ClusterHome, today: date) -> dict[str, str]:
    """Return the last day of each acknowledgment that has not ended."""
    days = read_stored(home.path / _FILE, ACKNOWLEDGED, lambda content: dict(content["until"]), next_step="Delete it.")
    return {finding: day for finding, day in (days or {}).items() if day >= today.isoformat()}


def acknowledge(home: ClusterHome, findings: list[str], until: date, today: date) -> None:
    days = read_acknowledged(home, today) | dict.fromkeys(findings, until.isoformat())
    write_stored(home.path / _FILE, ACKNOWLEDGED, {"until": days})
