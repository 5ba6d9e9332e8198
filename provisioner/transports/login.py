"""
Log in to a host, directly or through its bastion, and find out how to be root there.

Host keys are pinned: Fabric's own policy, which accepts everything, is replaced before anything is dialled. All of it
blocks, and is called in a thread.

Called by   ssh.py. These two are the project's one door to paramiko and fabric.
"""

import contextlib
import dataclasses
import logging
import os
import shlex
import socket
import threading
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import fabric
import paramiko
from paramiko.ssh_exception import NoValidConnectionsError

from cluster.process.atomic_file import write_atomically
from cluster.shell_quoting import shell_command
from inventory.model import HostSpec
from provisioner.errors import HostUnreachableError
from provisioner.transports.host_keys import with_pin
from provisioner.transports.host_python import RuntimeArchives
from provisioner.transports.key_file import KeyFileError, is_encrypted, public_half, require_usable

CONNECT_PATIENCE = 10  # seconds for TCP, banner and login each
SUDO_PATIENCE = 30.0  # seconds; it may ask a directory about the user
_NO_CONNECTION = 2  # SSH_OPEN_CONNECT_FAILED of RFC 4254: the bastion tried; 1 is that it may not

# Without a handler Python prints what paramiko logs between our lines; our errors tell the same in words.
logging.getLogger("paramiko").addHandler(logging.NullHandler())


class AuthenticationFailedError(HostUnreachableError):
    """The host answers but does not let us in. Remedy: user, key or sudo password."""


class HostKeyError(HostUnreachableError):
    """The host is not who it was, or nobody vouches for it. Remedy: check the key, then pin it."""


class NoLoginError(HostUnreachableError):
    """The host is up, but its sshd is not, or does not get as far as to let us in. Remedy: its load, its sshd."""


@dataclass(frozen=True, kw_only=True, slots=True)
class SshAccess:
    """What holds for all hosts of a cluster."""

    known_hosts: Path
    accept_new_host_keys: bool = False
    """Pin the key of a host that was never seen. A changed key is refused all the same."""
    accepted_fingerprint: str = ""
    """Of the one changed key that somebody vouches for: it is pinned in the place of the old one."""
    become_password: str = ""
    """For sudo; sent over the connection's input only."""
    runtime_archive: RuntimeArchives = lambda machine: None
    """Provides Python and zstd for hosts that have none."""

    def __repr__(self) -> str:
        return f"SshAccess(known_hosts={self.known_hosts}, become_password=<{len(self.become_password)} letters>)"


_PINNING = threading.Lock()


def _pin(access: SshAccess, hostname: str, key: paramiko.PKey) -> None:
    with _PINNING:
        path = access.known_hosts
        known = path.read_text() if path.exists() else ""
        write_atomically(path, with_pin(known, hostname, key.get_name(), key.get_base64()).encode(), mode=0o600)


class _PinnedKeys(paramiko.MissingHostKeyPolicy):
    """Asked by paramiko about a host without a pinned key, before anything is sent to it."""

    def __init__(self, access: SshAccess) -> None:
        self._access = access

    def missing_host_key(self, client: paramiko.SSHClient, hostname: str, key: paramiko.PKey) -> None:
        if not self._access.accept_new_host_keys:
            raise HostKeyError(
                "the host's key is not known",
                why=f"{hostname} shows {key.get_name()} {key.fingerprint}, and {self._access.known_hosts} has none",
                next_step="Compare the fingerprint with the host's, then run with --accept-new-host-keys to pin it.",
            )
        _pin(self._access, hostname, key)


def log_in(spec: HostSpec, access: SshAccess) -> Any:
    """
    A Fabric connection that is open; `hang_up` ends it.

    Raises:
        KeyFileError: Nobody was dialled, because the key cannot be used.
        HostUnreachableError: No answer, from the host or its bastion.
        AuthenticationFailedError, HostKeyError, NoLoginError: One of them answers, but.
    """
    if spec.ssh.key:
        require_usable(spec.ssh.key, spec.name)
    hop = spec.ssh.hop
    try:
        gateway = _connection(access, hop.user, hop.address, hop.port, key=spec.ssh.key) if hop else None
        way = (spec.ssh.user, spec.reached_at, spec.ssh.port)
        connection = _connection(access, *way, key=spec.ssh.key, gateway=gateway)
    except KeyFileError as error:
        error.host = spec.name
        raise
    try:
        if gateway is not None:
            try:
                _open(gateway, spec, access)
            except HostUnreachableError as error:
                error.was_contacted = False
                raise
            # Else a dead host costs as long as the bastion's kernel waits for it.
            gateway.transport.channel_timeout = CONNECT_PATIENCE
        _open(connection, spec, access)
    except BaseException:
        hang_up(connection)
        raise
    return connection


def hang_up(connection: Any) -> None:
    """Fabric leaves a gateway open, and what failed while it was opened."""
    for hop in filter(None, (connection, connection.gateway)):
        hop.client.close()
        if key := hop.connect_kwargs.get("pkey"):
            key.agent.close()


def _open(connection: Any, spec: HostSpec, access: SshAccess) -> None:
    """Open one hop, the bastion's or the host's own, and say of which it is that something is wrong."""
    is_bastion = spec.ssh.hop is not None and connection.gateway is None
    who = f"its bastion {connection.host}" if is_bastion else "the host"
    where = f"{connection.host}:{connection.port}"
    way = f"{where}, through its bastion {spec.ssh.bastion}" if connection.gateway is not None else where
    try:
        connection.open()
    except HostKeyError as error:
        raise HostKeyError(error.what, why=error.why, next_step=error.next_step, host=spec.name) from error
    except paramiko.BadHostKeyException as error:
        shown = error.key.fingerprint
        if access.accepted_fingerprint and access.accepted_fingerprint == shown:
            connection.client.close()
            _pin(access, _pinned_as(connection), error.key)
            _load_pinned(connection, access)
            _open(connection, spec, dataclasses.replace(access, accepted_fingerprint=""))
            return
        cluster = access.known_hosts.parent.name
        raise HostKeyError(
            f"{who}'s key has changed",
            host=spec.name,
            why=f"{error.hostname} shows {shown}, pinned is {error.expected_key.fingerprint}",
            next_step="Somebody else may answer in its place. If the host was reinstalled, compare with "
            "`ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub` on its console, then run "
            f"`provision nodes accept-key {cluster} {spec.name} --fingerprint {shown}`; else do not go on.",
        ) from error
    except paramiko.AuthenticationException as error:
        if "timeout" in str(error).lower():  # it was too busy to look at the key: that is no refusal
            raise NoLoginError(
                f"{who} does not answer",
                why=f"{where} takes more than {CONNECT_PATIENCE} s to let us in",
                next_step="Look at its load, then run again.",
                host=spec.name,
            ) from error
        raise AuthenticationFailedError(
            f"{who} does not let us in",
            why=f"{connection.user}@{where}: {error}",
            next_step=f"Check `ssh.{'bastion' if is_bastion else 'user'}` and `ssh.key` in the inventory.",
            host=spec.name,
        ) from error
    except paramiko.ChannelException as error:
        if error.code == _NO_CONNECTION:
            raise HostUnreachableError(
                "no answer",
                why=f"{way}: {error.text}",
                next_step=f"Check that sshd runs there and that the bastion reaches its TCP {connection.port}, "
                "then run again.",
                host=spec.name,
            ) from error
        failure = HostUnreachableError(
            "its bastion does not lead to the host",
            why=f"{spec.ssh.bastion} refuses a connection to {where}: {error.text}",
            next_step="Check there that sshd has `AllowTcpForwarding yes`.",
            host=spec.name,
        )
        failure.was_contacted = False
        raise failure from error
    except (OSError, EOFError, paramiko.SSHException) as error:
        kind = NoLoginError if _is_up(error) else HostUnreachableError
        raise kind(
            f"{who} does not answer" if is_bastion else "no answer",
            why=f"{way}: {str(error) or type(error).__name__}",
            next_step=f"Check that sshd runs there and that TCP {connection.port} is open, then run again.",
            host=spec.name,
        ) from error
    if isinstance(connection.transport.sock, socket.socket):
        connection.transport.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)


def _is_up(error: Exception) -> bool:
    """Whether somebody answered before it failed: a refused or broken connection tells more than none."""
    if isinstance(error, NoValidConnectionsError):
        return any(isinstance(one, ConnectionRefusedError) for one in error.errors.values())
    if isinstance(error, OSError):
        return isinstance(error, ConnectionError)
    return "opening channel" not in str(error)  # a bastion that waits for a dead host says no more than that


def _pinned_as(connection: Any) -> str:
    """Its name in known_hosts."""
    return str(connection.host) if connection.port == 22 else f"[{connection.host}]:{connection.port}"


def _connection(access: SshAccess, user: str, address: str, port: int, *, key: str, gateway: Any = None) -> Any:
    options: dict[str, Any] = {"banner_timeout": CONNECT_PATIENCE, "auth_timeout": CONNECT_PATIENCE}
    if key and is_encrypted(key):
        options |= {"allow_agent": False, "look_for_keys": False, "pkey": _held_by_agent(key)}
    elif key:
        options |= {"key_filename": str(Path(key).expanduser()), "allow_agent": False, "look_for_keys": False}
    connection = fabric.Connection(
        address,
        user=user,
        port=port,
        gateway=gateway,
        connect_timeout=CONNECT_PATIENCE,
        connect_kwargs=options,
        # The inventory says all there is to say; what ~/.ssh/config says differs between operators.
        config=fabric.Config(overrides={"load_ssh_configs": False}),
    )
    connection.client.set_missing_host_key_policy(_PinnedKeys(access))
    _load_pinned(connection, access)
    return connection


def _held_by_agent(key: str) -> paramiko.AgentKey:
    """
    The agent's copy of a key with a passphrase, as `ssh -i` takes it: sshd listens to a few keys alone.

    Its agent is to be closed. Raises KeyFileError when there is none.
    """
    agent, public = paramiko.Agent(), public_half(key)
    held = agent.get_keys()
    # The public half of old PEM files is not known: then it is the only one, or nobody can tell.
    found = next((one for one in held if one.blob == public or (not public and len(held) == 1)), None)
    if found is not None:
        return found
    agent.close()
    path = Path(key).expanduser()
    cure = f"Run `{shell_command('ssh-add', path)}`, which asks for the passphrase, then run again."
    if not os.environ.get("SSH_AUTH_SOCK"):
        cure = (
            "No agent is known in this shell (SSH_AUTH_SOCK). " + cure + " Where it says that it cannot connect, begin "
            'with `eval "$(ssh-agent)"`; under sudo, let it keep the variable: `sudo --preserve-env=SSH_AUTH_SOCK …`.'
        )
    raise KeyFileError(
        f"the SSH key {path} cannot be used", why="it has a passphrase, and no SSH agent holds it", next_step=cure
    )


def _load_pinned(connection: Any, access: SshAccess) -> None:
    """Its own keys alone: hundreds of connections that parse those of hundreds of hosts take minutes."""
    pinned = connection.client.get_host_keys()
    pinned.clear()
    name = _pinned_as(connection)
    for line in access.known_hosts.read_text().splitlines() if access.known_hosts.exists() else ():
        names = line.partition(" ")[0]
        if names.startswith("|1|") or name in names.split(","):
            entry = paramiko.hostkeys.HostKeyEntry.from_line(line)
            if entry is not None and entry.key is not None:
                for known in entry.hostnames or ():
                    pinned.add(known, entry.key.get_name(), entry.key)


def find_become(connection: Any, spec: HostSpec, access: SshAccess) -> list[str]:
    """
    The words before a command that make it root's: none, or sudo's. With `-S` it wants the password on its input.

    Raises:
        AuthenticationFailedError: sudo wants a password, and there is none, or it is another one.
        EOFError, OSError, paramiko.SSHException: the connection is lost.
    """
    if not spec.ssh.become:
        return []
    if _ends_well(connection, "sudo -n true") == "":
        return ["sudo", "-n", "--"]
    if not access.become_password:
        raise AuthenticationFailedError(
            "sudo asks for a password",
            why=f"user {spec.ssh.user} may not use sudo without one",
            next_step="Run with --ask-become-pass, name a file that has it in $HANSE_BECOME_PASSWORD_FILE, or allow "
            "the user NOPASSWD in sudoers.",
            host=spec.name,
        )
    # -k: always ask, so that the password line is always read as such. Tried once by itself: the next lines of a longer
    # input would be taken for more attempts, and three lock the user out.
    words = ["sudo", "-k", "-S", "-p", "", "--"]
    if said := _ends_well(connection, shlex.join([*words, "true"]), f"{access.become_password}\n"):
        raise AuthenticationFailedError(
            "sudo does not take the password",
            why=f"user {spec.ssh.user}: {said}",
            next_step="Check the password, or allow the user NOPASSWD in sudoers.",
            host=spec.name,
        )
    return words


def _ends_well(connection: Any, command: str, given: str = "") -> str:
    """Empty when it does, else the first thing that it said."""
    channel = connection.transport.open_session(timeout=SUDO_PATIENCE)
    channel.settimeout(SUDO_PATIENCE)
    channel.exec_command(command)
    with contextlib.suppress(OSError):  # it ended without reading; how is seen below
        channel.sendall(given.encode())
    channel.shutdown_write()
    said = channel.makefile_stderr("rb").read().decode(errors="replace").strip()
    if not channel.status_event.wait(SUDO_PATIENCE):
        raise TimeoutError(f"`{command}` does not end")
    code = channel.recv_exit_status()
    channel.close()
    return "" if code == 0 else said.partition("\n")[0] or f"exit code {code}"
