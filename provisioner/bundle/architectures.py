"""The CPU architectures that a release can be built for."""

import platform
from enum import StrEnum


class Architecture(StrEnum):
    """The value is the name that Debian, OCI images and the label kubernetes.io/arch use."""

    AMD64 = "amd64"
    ARM64 = "arm64"

    @property
    def machine(self) -> str:
        """The output of `uname -m` on Linux."""
        return "x86_64" if self is Architecture.AMD64 else "aarch64"

    @property
    def triplet(self) -> str:
        """The name of Debian's library directory below /usr/lib."""
        return f"{self.machine}-linux-gnu"

    @property
    def loader(self) -> str:
        """The path of the dynamic loader that Linux programs are linked with."""
        return "/lib64/ld-linux-x86-64.so.2" if self is Architecture.AMD64 else "/lib/ld-linux-aarch64.so.1"


def architecture_of(machine: str) -> Architecture | None:
    """Return the architecture for the output of `uname -m`, or None if it is not supported."""
    return next(
        (
            architecture
            for architecture in Architecture
            if machine.lower() in (architecture.value, architecture.machine)
        ),
        None,
    )


def local_architecture() -> Architecture | None:
    """Return the architecture of this machine if it can run a release's programs, which need Linux."""
    return architecture_of(platform.machine()) if platform.system() == "Linux" else None
