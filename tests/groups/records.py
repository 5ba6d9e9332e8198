"""tests/groups/records.json, which has the cost and the last result of each group. Commit it after a run."""

import fcntl
import json
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path

FILE = Path(__file__).with_name("records.json")


@dataclass(frozen=True)
class Record:
    seconds: int
    cpu_seconds: int = 0
    """The CPU time of the whole machine during the run, or this group's share of it. It is 0 for an estimate."""
    files: int = 0
    """The number of test files in that run."""
    passed_commit: str = ""
    passed_time: str = ""
    failed_seed: int | None = None
    """The seed of the last run, if it failed."""
    commands: list[str] = field(default_factory=list)
    """The commands of `provision` and `federate` that it ran on real hosts."""
    covers: str = ""
    """The folders whose files it opened, separated by spaces. See coverage.py."""
    share_seconds: int = 0
    """If other groups ran beside it, its share of the elapsed `seconds`. A run's shares add up to its duration."""

    @property
    def cost(self) -> int:
        """The seconds that the group has added to its run."""
        return self.share_seconds or self.seconds

    def after_failure(self, seed: int) -> "Record":
        """A failed run keeps the cost and the commands, because it may have ended early."""
        return replace(self, failed_seed=seed)

    def after_pass_of(self, longer: "Record") -> "Record":
        """A group whose tests have passed as part of a longer one keeps its cost and its commands."""
        return replace(
            longer,
            seconds=self.seconds,
            share_seconds=self.share_seconds,
            cpu_seconds=self.cpu_seconds,
            commands=self.commands,
        )


def read_records(path: Path = FILE) -> dict[str, Record]:
    return {name: Record(**fields) for name, fields in json.loads(path.read_text()).items()}


def write_record(name: str, record: Record, path: Path = FILE) -> None:
    with path.open("r+") as file:
        fcntl.flock(file, fcntl.LOCK_EX)  # two runs can share a checkout
        stored = json.load(file) | {name: {key: value for key, value in asdict(record).items() if value}}
        file.seek(0)
        file.truncate()
        file.write(json.dumps(dict(sorted(stored.items())), indent=2) + "\n")
