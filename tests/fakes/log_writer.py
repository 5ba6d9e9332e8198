"""Write a container log with numbered lines, in containerd's format and with the kubelet's rotation."""

from pathlib import Path

NAME = "default_web-1_0a1b/main"


class LogWriter:
    """Writes and rotates a container log, keeping `kept` rotated files."""

    def __init__(self, root: Path, kept: int = 3) -> None:
        self.folder, self.kept, self.lines, self.rotations = root / NAME, kept, 0, 0
        self.folder.mkdir(parents=True)
        self.log = self.folder / "0.log"
        self.log.touch()

    def write(self, lines: int, stream: str = "stdout") -> None:
        with self.log.open("a") as file:
            for _ in range(lines):
                file.write(f"2026-12-22T06:00:00.{self.lines:09d}Z {stream} F line {self.lines}\n")
                self.lines += 1

    def rotate(self) -> None:
        self.rotations += 1
        self.log.rename(f"{self.log}.20261222-{self.rotations:06d}")
        self.log.touch()
        for old in sorted(self.folder.glob("0.log.*"))[: -self.kept]:
            old.unlink()

    def remove(self) -> None:
        for file in self.folder.iterdir():
            file.unlink()
        self.folder.rmdir()
        self.folder.parent.rmdir()
