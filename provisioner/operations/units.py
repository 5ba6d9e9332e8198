"""Start, restart and stop systemd units on a host. Ansible installs the unit files."""

from collections.abc import Sequence

from cluster.process.systemd import failure_reason
from provisioner.errors import ProvisionError
from provisioner.polling import still_pending
from provisioner.transports.base import Transport

_LAST_LINES = "12"
_ETCD = "etcd"
_ETCD_SECONDS = "10"
"""
After SIGTERM, etcd waits up to 90 s for unresponsive or removed peers. Its data is written by then, and killing it is
always safe.
"""
_STOPPED = ("inactive", "failed")
_TIMED_OUT = 124  # exit code of `timeout`
_START_TIMED_OUT = "a timeout was exceeded"  # in the error of systemctl
_RECOVERY_SECONDS = 20.0


async def start_units(transport: Transport, units: Sequence[str]) -> None:
    """Start units and wait until all are ready. Raises ProvisionError with their last log lines."""
    await _systemctl(transport, "start", units)


async def restart_units(transport: Transport, units: Sequence[str]) -> None:
    await _systemctl(transport, "restart", units)


async def require_working(transport: Transport, unit: str) -> None:
    """Raise ProvisionError if a running unit reports an error in its status."""
    status = await transport.run(["systemctl", "show", "--property=StatusText", "--value", *_services([unit])])
    if why := failure_reason(status.stdout.strip()):
        raise ProvisionError(
            f"{unit} is running but reports an error",
            why=why,
            next_step=f"Read `journalctl -u {unit}` on the host, correct the cause, then run again.",
            host=transport.host,
        )


async def stopped_units(transport: Transport, units: Sequence[str]) -> list[str]:
    """Return the units that neither run nor are about to. systemd may restart a healthy unit at any time."""
    started = await _started_units(transport, units)
    return [unit for unit in units if unit not in started]


async def _started_units(transport: Transport, units: Sequence[str]) -> list[str]:
    if not units:
        return []
    shown = await transport.run(["systemctl", "show", "--property=Id,ActiveState,Job", *_services(units)])
    states = [dict(line.partition("=")[::2] for line in block.splitlines()) for block in shown.stdout.split("\n\n")]
    started = {state["Id"] for state in states if state and (state["ActiveState"] not in _STOPPED or state.get("Job"))}
    return [unit for unit in units if f"{unit}.service" in started]


async def stop_units(transport: Transport, units: Sequence[str]) -> None:
    """Stop units, and raise ProvisionError if one still runs. Units that do not exist are ignored."""
    if _ETCD in units:
        requested = await transport.run(["timeout", _ETCD_SECONDS, "systemctl", "stop", *_services(units)])
        if requested.exit_code == _TIMED_OUT:  # systemd continues the stop job
            await transport.run(["systemctl", "kill", "--signal=KILL", *_services([_ETCD])])
    await _stop(transport, units)


async def kill_unit(transport: Transport, unit: str) -> None:
    """Kill a unit that is safe to stop without a graceful shutdown."""
    await transport.run(["systemctl", "stop", "--no-block", f"{unit}.service"])
    await transport.run(["systemctl", "kill", "--signal=KILL", f"{unit}.service"])
    await _stop(transport, (unit,))


async def _stop(transport: Transport, units: Sequence[str]) -> None:
    stopped = await transport.run(["systemctl", "stop", *_services(units)])
    await transport.run(["systemctl", "reset-failed", *_services(units)])
    if running := await _started_units(transport, units):
        raise ProvisionError(
            f"cannot stop {', '.join(running)}",
            why=stopped.failure if stopped.exit_code else "another unit or program has started it again",
            next_step=f"Read `systemctl status {running[0]}` on the host, correct the cause, then run again.",
            host=transport.host,
        )


async def _systemctl(transport: Transport, verb: str, units: Sequence[str]) -> None:
    result = await transport.run(["systemctl", verb, *_services(units)])
    if result.exit_code == 0 or (_START_TIMED_OUT in result.stderr and await _recovers(transport, units)):
        return
    failed = await transport.run(
        ["systemctl", "list-units", "--plain", "--no-legend", "--state=failed,activating,auto-restart"]
    )
    broken = [line.split()[0] for line in failed.stdout.splitlines() if line.split()[:1]]
    named = [unit for unit in _services(units) if unit in broken] or _services(units)
    log = await transport.run(
        ["journalctl", "--no-pager", "-o", "cat", "-n", _LAST_LINES, *(f"--unit={u}" for u in named)]
    )
    raise ProvisionError(
        f"cannot {verb} {', '.join(named)}",
        why=_last_log_lines(log.stdout) or result.stderr.strip(),
        next_step=f"Read `journalctl -u {named[0]}` on the host, correct the cause, then run again.",
        host=transport.host,
    )


async def _recovers(transport: Transport, units: Sequence[str]) -> bool:
    """systemd restarts a unit that has exceeded its start timeout. On a slow host, the next start can succeed."""

    async def obstacle() -> str:
        states = (await transport.run(["systemctl", "is-active", *_services(units)])).stdout.split()
        return "" if states == ["active"] * len(units) else f"{', '.join(units)} to start again after a timeout"

    return not await still_pending(obstacle, _RECOVERY_SECONDS, again=1.0, hosts=[transport])


def _last_log_lines(log: str) -> str:
    """Return the services' last log lines, without systemd's own messages."""
    lines = [line.strip() for line in log.splitlines() if line.strip() and ".service" not in line]
    return " / ".join(lines[-3:])


def _services(units: Sequence[str]) -> list[str]:
    return [f"{unit}.service" for unit in units]
