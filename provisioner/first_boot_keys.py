"""
Replace the SSH host key that a cloud machine received in its user data, which others may be able to read.

The new key is generated on the host. Both keys are pinned while sshd switches, so login works after an interruption.
"""

import asyncio
import dataclasses
import tempfile
from collections.abc import Sequence
from pathlib import Path

from cluster.process.atomic_file import SHELL_FUNCTIONS
from cluster.settings import CURRENT_RELEASE
from inventory.model import ClusterSpec, HostSpec
from provisioner.errors import HostUnreachableError, ProvisionError
from provisioner.execution.failpoints import reach
from provisioner.execution.fan_out import failures_in, for_each
from provisioner.machines.ssh_keys import read_pins, store_pins
from provisioner.polling import still_pending
from provisioner.run import Run
from provisioner.state import ClusterHome
from provisioner.transports.host_keys import pins_by_host, with_additional_pin, with_pin
from provisioner.transports.ssh import connect

RELOAD_TIMEOUT = 60.0  # seconds for sshd to present the new key
_MARK = "generated-on-host"
"""The comment of a replaced key in known_hosts. Keeping it there makes the pin and its state one atomic write."""

# When cloud-init runs again, it deletes /etc/ssh/ssh_host_*key* and restores the old key. This name does not match.
_KEY = "/etc/ssh/hanse_host_ed25519_key"
_GENERATE = f"""{SHELL_FUNCTIONS}
set -eu
if [ ! -s {_KEY} ]; then
    rm -f {_KEY}.new {_KEY}.new.pub
    ssh-keygen -q -t ed25519 -N '' -C '' -f {_KEY}.new
    rename_durably {_KEY}.new.pub {_KEY}.pub; rename_durably {_KEY}.new {_KEY}
fi
ssh-keygen -y -f {_KEY}
"""
_ACTIVATE = f"""{SHELL_FUNCTIONS}
set -eu
cd /etc/ssh; PATH=$PATH:/usr/sbin
put() {{ (umask 077; cat > "$2.hanse"); chmod "$1" "$2.hanse"; rename_durably "$2.hanse" "$2"; }}
mkdir -p sshd_config.d
echo 'HostKey {_KEY}' | put 644 sshd_config.d/00-hanse-host-key.conf
sshd -t
if [ "$(sshd -T | grep -m1 '^hostkey ')" != 'hostkey {_KEY}' ]; then
    {{ echo 'HostKey {_KEY}'; cat sshd_config; }} | put 644 sshd_config
fi
put 600 ssh_host_ed25519_key < {_KEY}
put 644 ssh_host_ed25519_key.pub < {_KEY}.pub
if systemctl -q is-active ssh.service; then systemctl reload ssh.service; else systemctl reload sshd.service; fi
"""


def with_first_boot_key(home: ClusterHome, spec: ClusterSpec, hosts: Sequence[HostSpec]) -> list[HostSpec]:
    """Return the hosts for which the key from the user data is still trusted."""
    if not spec.provider.is_cloud:
        return []
    pins = pins_by_host(read_pins(home))
    return [host for host in hosts if any(pin[-1] != _MARK for pin in pins.get(host.reached_at, ()))]


async def replace_first_boot_keys(run: Run, hosts: Sequence[HostSpec]) -> None:
    """Replace the key of each of these connected hosts that needs it. Raises ProvisionError."""
    pending = with_first_boot_key(run.home, run.spec, hosts)
    # Masters go first and separately, because they are the bastions of the others.
    for group in ([host for host in pending if host.serves_api], [host for host in pending if not host.serves_api]):
        if group:
            await _replace(run, group)


async def replace_keys_before_installing(run: Run, hosts: Sequence[HostSpec]) -> None:
    """Like `replace_first_boot_keys`, but only warn about an installed host, which the command may be repairing."""
    try:
        await replace_first_boot_keys(run, hosts)
    except ProvisionError as error:
        for host in with_first_boot_key(run.home, run.spec, hosts):
            if (await run.transport(host).run(["test", "-e", str(CURRENT_RELEASE)])).exit_code:
                raise
        for failure in failures_in(error):
            run.progress.line(f"warning: {failure.what}: {failure.why}", failure.host)


async def _replace(run: Run, hosts: Sequence[HostSpec]) -> None:
    async def generate(host: HostSpec) -> tuple[str, str]:
        kind, key = (await _script(run, host, _GENERATE)).split()[:2]
        store_pins(run.home, with_additional_pin(read_pins(run.home), host.reached_at, kind, key))
        reach(f"{host.name}/host-key pinned")
        return kind, key

    async def activate(host: HostSpec) -> None:
        kind, key = keys[host.name]
        await _script(run, host, _ACTIVATE)
        reach(f"{host.name}/host-key activated")
        await _require_key(run, host, with_pin(read_pins(run.home), host.reached_at, kind, key))
        for name in ("ssh_host_ed25519_key", "ssh_host_ed25519_key.pub"):  # a re-created machine gets another
            (run.home.machines / host.name / name).unlink(missing_ok=True)
        store_pins(run.home, with_pin(read_pins(run.home), host.reached_at, kind, f"{key} {_MARK}"))
        run.progress.line("replaced the SSH host key from the user data", host.name)

    keys = await for_each(hosts, generate)
    await asyncio.to_thread(run.home.checkpoint)
    await for_each(hosts, activate)


async def _require_key(run: Run, host: HostSpec, known: str) -> None:
    """Log in with these pins, to prove that sshd presents the new key."""
    with tempfile.TemporaryDirectory(prefix="hanse-pins-") as folder:
        access = dataclasses.replace(run.access, known_hosts=Path(folder, "known_hosts"), accepted_fingerprint="")
        access.known_hosts.write_text(known)

        async def failure() -> str:
            try:
                await (await connect(host, access)).close()
            except HostUnreachableError as error:
                return f"{error.what}: {error.why}"
            return ""

        if why := await still_pending(failure, RELOAD_TIMEOUT, again=1.0):
            raise _error(host, why)


async def _script(run: Run, host: HostSpec, script: str) -> str:
    result = await run.transport(host).run(["sh", "-c", script])
    if result.exit_code:
        raise _error(host, result.failure)
    return result.stdout


def _error(host: HostSpec, why: str) -> ProvisionError:
    return ProvisionError(
        "cannot replace the SSH host key from the user data",
        why=why,
        next_step="Check `journalctl -u ssh` on the host, then run again. The old key is still accepted.",
        host=host.name,
    )
