"""A control plane on dedicated hosts. `provision federation` does the work."""

import asyncio
import shutil
from collections.abc import Callable
from pathlib import Path

from cluster.client.kubeconfig import ClientConfig
from cluster.process.atomic_file import sync_path
from federation.errors import WrongInputError
from federation.host import control_plane
from federation.host.home import FederationConfig
from federation.host.host_problems import ControlPlaneState, state_of_hosts
from federation.host.hosts import has_hosts
from federation.host.lifecycle import boot
from federation.host.lifecycle.deployment import Deployment, Upgraded, UpgradeOptions
from federation.host.lifecycle.sequences import hold_writes
from federation.host.member_kubeconfig import reachable_from_hosts
from federation.provisioning import Event, provision


class HostedDeployment(Deployment):
    has_releases = True
    sees_local_files = False

    def _provision(self, verb: str, *arguments: str) -> Event:
        return provision([verb, self.home.name, *arguments, *self.host_options], self.report)

    def state(self) -> ControlPlaneState:
        return state_of_hosts(self._provision("status"))

    def may_be_running(self) -> bool:
        return True

    async def usable_login(self, member: str, config: ClientConfig) -> ClientConfig:
        return await reachable_from_hosts(member, config)

    def stop(self) -> list[str]:
        return [*self._provision("stop")["stopped"], *self._stop_local_services()]

    def _stop_local_services(self) -> list[str]:
        """Stop what a move to hosts has left on this machine, which is the name server."""
        boot.disable(self.home)
        return control_plane.stop(self.home)

    def destroy(self) -> None:
        try:
            self._provision("destroy")
        except WrongInputError:
            if has_hosts(self.home):  # a password or cloud credentials are missing
                raise
            self.report("the federation was never installed on a host")
        self._stop_local_services()
        self.home.forget()

    def start_at_boot(self) -> str:
        return ""

    def write_backup(self, output: Path | None) -> Path:
        file = Path(self._provision("backup")["snapshot"])
        if output is not None:
            sync_path(file := Path(shutil.copy(file, output)))
        return file

    def restore(self, file: Path, key_file: Path | None) -> FederationConfig:
        if key_file is not None:
            raise WrongInputError(
                "--key-file applies only to a federation on this host",
                why=f"federation {self.home.name} runs on dedicated hosts, whose state directory has the key",
                next_step="Run the command without the option.",
            )
        self._provision("restore", str(file.absolute()))
        asyncio.run(hold_writes(self.home))
        return self.home.require()

    def needs_upgrade(self, options: UpgradeOptions) -> bool:
        return bool(self._provision("upgrade", *options.arguments(), "--dry-run")["actions"])

    def upgrade(self, options: UpgradeOptions, back_up: Callable[[], Path]) -> Upgraded:
        file = back_up()
        return Upgraded(file, release=self._provision("upgrade", *options.arguments())["release"])
