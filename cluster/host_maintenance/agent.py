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
from cluster.maintenance.packages.detect import packages_of
from cluster.maintenance.packages.model import PackageError
from cluster.maintenance.packages.update import Outcome
from cluster.maintenance.records import MAX_AGE, MAX_TEXT, Phase, Report, Turn, fixes_text

log = logging.getLogger(__name__)

_LOCKED_PHASES = (Phase.INSTALLING, Phase.CHECKING, Phase.DRAINING, Phase.REBOOTING)
_STEP_TIMEOUT = 60.0  # seconds


class Agent:
    """It stores nothing: after a restart, it repeats the update, which waits for the running one and checks it."""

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
        may_reboot = self._has_turn and turn and turn.phase is not Phase.INSTALLING
        obstacle = (await self._why_no_reboot())[:MAX_TEXT] if may_reboot else ""
        self._report = replace(self._report, fault=fault[:MAX_TEXT], is_locked=not is_free, reboot_obstacle=obstacle)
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
            and not (report.fault or report.reboot_obstacle or self._is_rebooting)
        ):
            log.info("rebooting")
            done = await self._machine.run(["systemctl", "--no-block", "reboot"])
            self._is_rebooting = done.exit_code == 0
            self._report = replace(report, error="" if self._is_rebooting else done.stderr.strip()[:MAX_TEXT])

    async def _why_no_reboot(self) -> str:
        try:
            why = await (await packages_of(self._machine)).why_no_reboot()
        except PackageError as error:
            why = str(error)
        return why and f"on {self._config.host}, {why}"

    async def _install(self, turn: Turn) -> None:
        try:
            packages = await packages_of(self._machine, log.info)
            outcome = await packages.update(only_security=self._config.window.updates == "security")
        except PackageError as unsupported:
            outcome = Outcome(error=unsupported)
        except OSError as failure:  # the state of the packages is unknown
            unknown = PackageError("cannot run a command", why=str(failure), next_step="Check the host.")
            outcome = Outcome(error=unknown, is_damaged=True)
        error, fixes = str(outcome.error or ""), fixes_text(outcome.missing_fixes)
        log.info("%s", error or (f"these security fixes are missing: {fixes}" if fixes else "no fix is missing"))
        self._report = replace(
            self._report,
            installed_for=turn.id,
            packages=outcome.changed,
            needs_reboot=outcome.needs_reboot,
            error=error[:MAX_TEXT],
            is_skipped=bool(error) and not outcome.is_damaged,
            missing_fixes=fixes,
        )
