"""Reports on this host during a maintenance window, and installs its updates and reboots it in its turn."""

import asyncio
import logging

from msgspec.structs import replace

from cluster.client.rest import ApiClient
from cluster.clock import unix_time
from cluster.host_maintenance.channels import Channel, relay
from cluster.host_maintenance.configuration import Configuration
from cluster.host_maintenance.machine import Machine
from cluster.machinery.status_errors import ApiError
from cluster.maintenance.packages.detect import package_manager_of
from cluster.maintenance.packages.model import PackageError, record_patched
from cluster.maintenance.records import MAX_AGE, MAX_TEXT, Phase, Report, Turn

log = logging.getLogger(__name__)

_LOCKED_PHASES = (Phase.INSTALLING, Phase.CHECKING, Phase.DRAINING, Phase.REBOOTING)
_STEP_TIMEOUT = 60.0  # seconds


class Agent:
    """It stores nothing: after a restart, it repeats the installation, which then has nothing left to do."""

    def __init__(self, config: Configuration, machine: Machine, channel: Channel, master: ApiClient | None) -> None:
        """`master` is the client with which a master relays for the hosts that have no Node."""
        self._config, self._machine, self._channel, self._master = config, machine, channel, master
        self._report = self._sent = Report(0, machine.boot_id(), config.is_control_plane)
        self._installation: asyncio.Task[None] | None = None
        self._has_turn = self._is_rebooting = False

    @property
    def is_busy(self) -> bool:
        """Whether it holds the host's lock, and must not exit."""
        return self._has_turn or self._installation is not None

    async def step(self) -> bool:
        """Act and report once. Return whether the window may have more work."""
        if self._installation and self._installation.done():
            self._installation.result()
            self._installation = None
        try:
            async with asyncio.timeout(_STEP_TIMEOUT):
                return await self._step()
        except (ApiError, OSError) as error:
            log.warning("cannot take part in the maintenance window: %s", str(error) or "no response")
            self._has_turn = False  # `provision` needs the lock to repair the control plane
            return True
        finally:
            if not self.is_busy:
                self._machine.unlock()

    async def _step(self) -> bool:
        if self._master:
            await relay(self._master, self._machine, self._config.hosts_without_node)
        if not (await self._channel.read()).is_active:
            self._has_turn = False
            return False
        fault = await self._machine.fault()
        progress = await self._channel.read()  # the checks can take seconds, in which the turn may have ended
        turn, is_free = progress.turn, self._machine.try_lock()
        self._has_turn = bool(is_free and turn and turn.host == self._config.host and turn.phase in _LOCKED_PHASES)
        if not self.is_busy:
            self._machine.unlock()
        self._report = replace(self._report, fault=fault[:MAX_TEXT], is_locked=not is_free)
        if turn and self._has_turn and self._installation is None:
            await self._act(turn)
        if replace(self._sent, time=0) != self._report or abs(unix_time() - self._sent.time) > MAX_AGE / 4:
            report = replace(self._report, time=unix_time())
            await self._channel.send(report)
            self._sent = report
        return True

    async def _act(self, turn: Turn) -> None:
        report = self._report
        if turn.phase is Phase.INSTALLING and report.installed_for != turn.id:
            self._installation = asyncio.create_task(self._install(turn))
        # The controller has decided from reports that are seconds old. Another etcd member may have failed since.
        elif (
            turn.phase is Phase.REBOOTING
            and turn.boot_id == report.boot_id
            and not (report.fault or self._is_rebooting)
        ):
            log.info("rebooting")
            done = await self._machine.run(["systemctl", "--no-block", "reboot"])
            self._is_rebooting = done.exit_code == 0
            self._report = replace(report, error="" if self._is_rebooting else done.stderr.strip()[:MAX_TEXT])

    async def _install(self, turn: Turn) -> None:
        machine = self._machine
        try:
            manager = await package_manager_of(machine)
            is_limited = self._config.window.updates == "security"
            packages = await (manager.list_security_updates if is_limited else manager.list_updates)(machine)
            log.info("installing %s", ", ".join(f"{each.name} {each.after}" for each in packages) or "no updates")
            await manager.install(machine, packages)
            await record_patched(machine)
            needs_reboot = bool(await manager.reboot_due(machine))
            self._report = replace(self._report, packages=len(packages), needs_reboot=needs_reboot, error="")
        except (PackageError, OSError) as error:
            log.warning("%s", error)
            self._report = replace(self._report, error=str(error)[:MAX_TEXT])
        self._report = replace(self._report, installed_for=turn.id)
