"""What `federate` does to a control plane, whether it runs on this host or on dedicated hosts."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

from cluster.api import versions
from cluster.client.kubeconfig import ClientConfig
from federation.host.home import FederationConfig, Home
from federation.host.host_problems import ControlPlaneState
from federation.provisioning import ProgressCallback


@dataclass(frozen=True, kw_only=True, slots=True)
class UpgradeOptions:
    """The options that `provision upgrade` has too."""

    release: str = ""
    kubernetes: str = ""
    back: bool = False
    ignore_removed_apis: bool = False
    password: Sequence[str] = ()
    """The option that asks for the sudo password, if it was given."""

    def arguments(self) -> list[str]:
        given = {
            f"--to={self.release}": self.release,
            f"--kubernetes={self.kubernetes}": self.kubernetes,
            "--back": self.back,
            "--ignore-removed-apis": self.ignore_removed_apis,
        }
        return [*(option for option, value in given.items() if value), *self.password]

    def lowers(self, served: str) -> bool:
        return (
            served in versions.SUPPORTED and self.kubernetes in versions.SUPPORTED[: versions.SUPPORTED.index(served)]
        )


@dataclass(frozen=True, slots=True)
class Upgraded:
    backup: Path | None
    """The backup that was taken first. None if there was nothing to do."""
    restarted: Sequence[str] = ()
    release: str = ""
    """The release on dedicated hosts."""


@dataclass(frozen=True)
class Deployment(ABC):
    """The caller holds the lock for every change. Methods raise FederateError."""

    has_releases: ClassVar[bool]
    """Whether it can run another version of Hanse than the installed one."""
    sees_local_files: ClassVar[bool]
    """Whether its controllers can use the files of this machine."""

    home: Home
    report: ProgressCallback = lambda _: None
    host_options: Sequence[str] = ()
    """Options for `provision`, such as the one that asks for the sudo password."""

    @abstractmethod
    def state(self) -> ControlPlaneState:
        """Check the services without using the API. Read-only."""

    @abstractmethod
    def may_be_running(self) -> bool: ...

    @abstractmethod
    async def usable_login(self, member: str, config: ClientConfig) -> ClientConfig:
        """Return the operator's login to a member without the servers that the controllers cannot reach."""

    @abstractmethod
    def stop(self) -> list[str]:
        """Stop the services and return those that were running."""

    @abstractmethod
    def destroy(self) -> None: ...

    @abstractmethod
    def start_at_boot(self) -> str:
        """Make the services start after a reboot, or return why they will not."""

    @abstractmethod
    def write_backup(self, output: Path | None) -> Path:
        """Also raises OSError."""

    @abstractmethod
    def restore(self, file: Path, key_file: Path | None) -> FederationConfig:
        """Restore the store, and hold the writes to the members."""

    @abstractmethod
    def needs_upgrade(self, options: UpgradeOptions) -> bool:
        """Run the upgrade's checks, and return whether it would change anything."""

    @abstractmethod
    def upgrade(self, options: UpgradeOptions, back_up: Callable[[], Path]) -> Upgraded:
        """Call `back_up` before the first change."""
