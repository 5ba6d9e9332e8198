"""
What the API expects on this disk, and how the disk differs from that. Only `check` and its changes block.

The expectation is stored apart from the volumes, so a node that boots without their disk knows that immediately.
"""

import logging
from pathlib import Path

import msgspec

from cluster.api.storage.expected_volumes import Expect, ExpectedVolumes
from cluster.api.storage.volume_problems import VolumeProblem
from cluster.clock import unix_time
from cluster.kubelet.volumes.btrfs.store import Store
from cluster.kubelet.volumes.differences import differences, disk_fault
from cluster.kubelet.volumes.survey import survey
from cluster.process.atomic_file import write_atomically

log = logging.getLogger(__name__)


class Inventory:
    def __init__(self, root: Path, store: Store, file: Path | None) -> None:
        self._root, self._store, self._file = root, store, file
        self._expected: ExpectedVolumes = {}
        self._as_of = 0.0
        self._problems: list[VolumeProblem] = []
        self.present: list[str] = []
        """The volumes that the last check found."""
        if file is not None and file.exists():
            try:
                self._expected = msgspec.json.decode(file.read_bytes(), type=ExpectedVolumes)
                self._as_of = file.stat().st_mtime
            except (msgspec.DecodeError, OSError) as error:
                log.warning("ignoring %s until the volume controller sends its content again: %s", file, error)

    def problems(self) -> list[VolumeProblem]:
        """Return the result of the last check."""
        return self._problems

    def expected(self) -> ExpectedVolumes:
        return self._expected

    def claims(self) -> dict[str, str]:
        return {name: volume.claim for name, volume in self._expected.items()}

    def has_held_data(self, name: str) -> bool:
        volume = self._expected.get(name)
        return volume is not None and bool(volume.claim) and volume.expect is not Expect.ELSEWHERE

    def expect(self, volumes: ExpectedVolumes) -> None:
        self._expected, self._as_of = volumes, unix_time()
        self._save()

    def forget(self, name: str) -> None:
        if name in self._expected:
            self._expected = {other: volume for other, volume in self._expected.items() if other != name}
            self._save()

    def check(self) -> str:
        """Compare the disk with the expectation. Return why no volume may be created or deleted, or ""."""
        found = survey(self._root, self._store)
        problems = differences(found, self._expected, self._as_of)
        for problem in set(problems) - set(self._problems):
            log.warning("%s: %s", problem.volume or "local volumes", problem.message)
        self._problems, self.present = problems, list(found.present)
        return fault.message if (fault := disk_fault(found, self._expected)) else ""

    def _save(self) -> None:
        if self._file is not None:
            try:
                write_atomically(self._file, msgspec.json.encode(self._expected))
            except OSError as error:  # volumes must be deletable from a full disk
                log.warning("cannot store the list of this node's volumes: %s", error)
