"""Change the SSH keys that a host accepts for its login user. Other keys in the file stay."""

from collections.abc import Sequence

from cluster.process.atomic_file import SHELL_FUNCTIONS
from inventory.model import HostSpec
from provisioner.transports.base import Transport

_LOCATE = 'set -eu; file=$(getent passwd "$1" | cut -d: -f6)/.ssh/authorized_keys; '
_READ = _LOCATE + 'cat "$file"'
_WRITE = f"""{SHELL_FUNCTIONS}{_LOCATE}
umask 077; cat > "$file.new"; [ "$(wc -c < "$file.new")" -eq "$2" ]; chown "$1" "$file.new"
rename_durably "$file.new" "$file"
"""


def with_keys(text: str, added: Sequence[str], removed: Sequence[str]) -> str:
    """Return the new content of authorized_keys. Each added line and removed key ends with the key's data. Pure."""
    replaced = {key.split()[-1] for key in (*added, *removed)}
    kept = [line for line in text.splitlines() if line in added or replaced.isdisjoint(line.split())]
    return "".join(f"{line}\n" for line in dict.fromkeys([*kept, *added]))


async def has_keys(transport: Transport, host: HostSpec, added: Sequence[str], removed: Sequence[str]) -> bool:
    text = await _run(transport, _READ, host.ssh.user)
    return with_keys(text, added, removed) == with_keys(text, (), ())


async def set_keys(transport: Transport, host: HostSpec, added: Sequence[str], removed: Sequence[str]) -> None:
    text = await _run(transport, _READ, host.ssh.user)
    if (content := with_keys(text, added, removed).encode()) != text.encode():
        await _run(transport, _WRITE, host.ssh.user, str(len(content)), stdin=content)


async def _run(transport: Transport, script: str, *arguments: str, stdin: bytes = b"") -> str:
    result = await transport.run(["sh", "-c", script, "sh", *arguments], stdin=stdin)
    next_step = f"Check ~{arguments[0]}/.ssh/authorized_keys on the host, then run the same command again."
    return result.checked("cannot update the SSH keys that the host accepts", next_step, transport.host)
