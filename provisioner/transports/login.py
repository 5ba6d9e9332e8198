"""
Log in to a host, directly or through its bastion, and determine how to become root.

Host keys are pinned: Fabric's default policy, which accepts any key, is replaced before connecting. All functions block
and are called in a thread. Only this module and ssh.py import paramiko and Fabric.
"""

import contextlib
import dataclasses
import logging
import os
import re
import socket
import threading
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import fabric
import paramiko
from paramiko.ssh_exception import NoValidConnectionsError

from cluster.process.atomic_file import write_atomically
from cluster.shell_quoting import shell_command
from inventory.model import HostSpec
from provisioner.errors import HostUnreachableError, InventoryError
from provisioner.transports.base import CommandResult
from provisioner.transports.host_keys import is_pinned, with_pin
from provisioner.transports.host_python import RuntimeArchives
from provisioner.transports.key_file import KeyFileError, is_encrypted, public_key, require_usable
from provisioner.transports.login_shell import shown
from provisioner.transports.session import NotStartedError, Session, open_channel

CONNECT_TIMEOUT = 10  # seconds each for the TCP connection and the banner
AUTHENTICATION_TIMEOUT = 60  # seconds each for the key exchange and the login; the host has responded by then
_IDLE_WAKEUP_INTERVAL = 2.0
"""Seconds. paramiko's default wakes each connection's thread ten times a second, which adds up with many hosts."""
# `ip route get` only reads the routing table.
_ADDRESSES = 'set -- $SSH_CONNECTION; echo "src $3"; PATH=$PATH:/usr/sbin:/sbin; ip -4 route get 192.0.2.1'
_NO_CONNECTION = 2  # SSH_OPEN_CONNECT_FAILED in RFC 4254; code 1 means that forwarding is prohibited
_NO_SESSION = 254  # sshd's exit code if /etc/nologin or PAM denies the session, as during a boot or a shutdown
_SUDO_PROBLEMS = (
    (
        "must have a tty",
        "sudo requires a terminal",
        "Add the line `Defaults:{user} !requiretty` to the host's sudoers with `visudo`.",
    ),
    (r"env: .*sudo.*No such file", "sudo is not installed", "Install sudo on the host, or log in as root."),
    (
        "not in the sudoers file|is not allowed to|may not run sudo|I'm afraid I can't do that",
        "the user may not use sudo",
        "Add the line `{user} ALL=(ALL) ALL` to the host's sudoers with `visudo`, or log in as root.",
    ),
)
"""Messages of sudo and sudo-rs that no password resolves, each with its error and its advice."""

# Without a handler, Python prints paramiko's log records, which repeat the errors that are raised here.
logging.getLogger("paramiko").addHandler(logging.NullHandler())


class AuthenticationFailedError(HostUnreachableError):
    """The host rejected the user, the key or the sudo password, or the user's login runs no commands."""


class HostKeyError(HostUnreachableError):
    """The host's key is unknown or has changed."""


class ChangedHostKeyError(HostKeyError):
    """The host shows another key than the pinned one."""


class NoLoginError(HostUnreachableError):
    """The host is up, but its sshd is down or does not complete the login."""


@dataclass(frozen=True, kw_only=True, slots=True)
class SshAccess:
    """The SSH settings that apply to all hosts of a cluster."""

    known_hosts: Path
    accept_new_host_keys: bool = False
    """Pin the keys of unknown hosts. A changed key is still rejected."""
    accepted_fingerprint: str = ""
    """The fingerprint of a changed key that the operator has verified. That key replaces the pinned one."""
    password: str = ""
    """The SSH password, which is tried after the keys. It is never sent to a bastion."""
    become_password: str = ""
    """The password for sudo. It is sent only on the command's standard input."""
    runtime_archive: RuntimeArchives = lambda machine: None
    """Provides Python and zstd for hosts that have none."""

    def __repr__(self) -> str:
        return f"SshAccess(known_hosts={self.known_hosts}, become_password=<{len(self.become_password)} characters>)"


_PINNING = threading.Lock()


def _pin(access: SshAccess, hostname: str, key: paramiko.PKey) -> None:
    with _PINNING:
        path = access.known_hosts
        known = path.read_text() if path.exists() else ""
        write_atomically(path, with_pin(known, hostname, key.get_name(), key.get_base64()).encode(), mode=0o600)


class _PinnedKeys(paramiko.MissingHostKeyPolicy):
    """The policy for a host without a pinned key. paramiko calls it before sending credentials."""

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
    Open a Fabric connection. Close it with `hang_up`.

    Raises:
        KeyFileError: The key file cannot be used, so no connection was attempted.
        HostUnreachableError: The host or its bastion does not respond.
        AuthenticationFailedError, HostKeyError, NoLoginError: It responds, but the login fails.
    """
    try:
        return _log_in(spec, access)
    except HostUnreachableError as error:
        error.host = spec.name
        raise


def _log_in(spec: HostSpec, access: SshAccess) -> Any:
    if spec.ssh.key:
        require_usable(spec.ssh.key)
    hop = spec.ssh.hop
    gateway = _connection(access, hop.user, hop.address, hop.port, key=spec.ssh.key) if hop else None
    route = (spec.ssh.user, spec.reached_at, spec.ssh.port)
    connection = _connection(access, *route, key=spec.ssh.key, gateway=gateway, password=access.password)
    try:
        if gateway is not None:
            try:
                _open(gateway, spec, access)
            except HostUnreachableError as error:
                error.was_contacted = False
                raise
            # Otherwise connecting to a dead host takes as long as the bastion's TCP timeout.
            gateway.transport.channel_timeout = CONNECT_TIMEOUT
        _open(connection, spec, access)
    except BaseException:
        hang_up(connection)
        raise
    for opened in filter(None, (connection, gateway)):
        opened.transport.sock.settimeout(_IDLE_WAKEUP_INTERVAL)
    return connection


def hang_up(connection: Any) -> None:
    """Close the connection and its bastion connection, which Fabric leaves open, also after a failed login."""
    for hop in filter(None, (connection, connection.gateway)):
        if hop.transport is not None and isinstance(hop.transport.sock, socket.socket):
            # Closing a socket does not end the connection while paramiko's thread is waiting on it.
            with contextlib.suppress(OSError):  # it is already closed
                hop.transport.sock.shutdown(socket.SHUT_RDWR)
        hop.client.close()
        if key := hop.connect_kwargs.get("pkey"):
            key.agent.close()


def _open(connection: Any, spec: HostSpec, access: SshAccess) -> None:
    """Open the connection to the bastion or the host. Errors name the one that failed."""
    is_bastion = spec.ssh.hop is not None and connection.gateway is None
    subject = f"its bastion {connection.host}" if is_bastion else "the host"
    endpoint = f"{connection.host}:{connection.port}"
    route = f"{endpoint}, through its bastion {spec.ssh.bastion}" if connection.gateway is not None else endpoint
    try:
        connection.open()
    except paramiko.BadHostKeyException as error:
        fingerprint, name = error.key.fingerprint, _pinned_as(connection)
        # A host has two pins while its key is being replaced, but paramiko keeps only one of each type.
        if is_pinned(access.known_hosts.read_text(), name, error.key.get_base64()):
            connection.client.close()
            connection.client.get_host_keys().clear()
            connection.client.get_host_keys().add(name, error.key.get_name(), error.key)
            _open(connection, spec, access)
            return
        if access.accepted_fingerprint and access.accepted_fingerprint == fingerprint:
            connection.client.close()
            _pin(access, name, error.key)
            _load_pinned(connection, access)
            _open(connection, spec, dataclasses.replace(access, accepted_fingerprint=""))
            return
        cluster = access.known_hosts.parent.name
        raise ChangedHostKeyError(
            f"{subject}'s key has changed",
            why=f"{error.hostname} shows {fingerprint}, pinned is {error.expected_key.fingerprint}",
            next_step="Another machine may be using its address. If the host was reinstalled, compare with "
            "`ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub` on its console, then run "
            f"`provision nodes accept-key {cluster} {spec.name} --fingerprint {fingerprint}`; otherwise do not "
            "continue.",
        ) from error
    except paramiko.AuthenticationException as error:
        if "timeout" in str(error).lower():  # an overloaded host, not a rejected key
            raise NoLoginError(
                f"{subject} does not respond",
                why=f"{endpoint} did not complete the login within {AUTHENTICATION_TIMEOUT} s",
                next_step="Check the host's load, then run again.",
            ) from error
        raise AuthenticationFailedError(
            f"{subject} rejected the login",
            why=f"{connection.user}@{endpoint}: {error}{_banner(connection)}",
            next_step=f"Check `ssh.{'bastion' if is_bastion else 'user'}` and `ssh.key` in the inventory."
            + (
                ""
                if is_bastion
                else " Check the SSH password."
                if access.password
                else " For a password, add --ask-pass."
            ),
        ) from error
    except paramiko.ChannelException as error:
        if error.code == _NO_CONNECTION:
            raise HostUnreachableError(
                "no response",
                why=f"{route}: {error.text}",
                next_step=f"Check that sshd runs there and that the bastion reaches its TCP {connection.port}, "
                "then run again.",
            ) from error
        failure = HostUnreachableError(
            "the bastion does not forward connections to the host",
            why=f"{spec.ssh.bastion} refuses a connection to {endpoint}: {error.text}",
            next_step="Check there that sshd has `AllowTcpForwarding yes`.",
        )
        failure.was_contacted = False
        raise failure from error
    except (OSError, EOFError, paramiko.SSHException) as error:
        if str(error) == "No authentication methods available":
            raise AuthenticationFailedError(
                f"{subject} needs a key or a password",
                why="there is no `ssh.key`, no SSH agent with a key, and no default key in ~/.ssh",
                next_step="Set `ssh.key` in the inventory" + ("." if is_bastion else ", or add --ask-pass."),
            ) from error
        kind = NoLoginError if _is_up(error) else HostUnreachableError
        raise kind(
            f"{subject} does not respond" if is_bastion else "no response",
            why=f"{route}: {str(error) or type(error).__name__}{_banner(connection)}",
            next_step=f"Check that sshd runs there and that TCP {connection.port} is open, then run again.",
        ) from error
    if isinstance(connection.transport.sock, socket.socket):
        connection.transport.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)


def _banner(connection: Any) -> str:
    """Return a remark with what the host printed during a failed login, such as that the account has expired."""
    transport = connection.client.get_transport()
    text = shown(transport.auth_handler.banner or b"") if transport and transport.auth_handler else ""
    return f' (it printed "{text}")' if text else ""


def _is_up(error: Exception) -> bool:
    """Return whether the host responded before the failure, as with a refused or reset connection."""
    if isinstance(error, NoValidConnectionsError):
        return any(isinstance(cause, ConnectionRefusedError) for cause in error.errors.values())
    if isinstance(error, OSError):
        return isinstance(error, ConnectionError)
    return "opening channel" not in str(error)  # a bastion's timeout for a dead host has this message


def _pinned_as(connection: Any) -> str:
    """Return the host's name in known_hosts."""
    return str(connection.host) if connection.port == 22 else f"[{connection.host}]:{connection.port}"


class _PatientTransport(paramiko.Transport):
    """paramiko limits the key exchange to the timeout of the TCP connection, which a slow host can exceed."""

    def start_client(self, event: threading.Event | None = None, timeout: float | None = None) -> None:
        self.handshake_timeout = timeout = AUTHENTICATION_TIMEOUT
        super().start_client(event, timeout)
        if not self.initial_kex_done:
            raise paramiko.SSHException(f"the key exchange did not complete within {timeout} s")


def _connection(
    access: SshAccess, user: str, address: str, port: int, *, key: str, gateway: Any = None, password: str = ""
) -> Any:
    options: dict[str, Any] = {
        "banner_timeout": CONNECT_TIMEOUT,
        "auth_timeout": AUTHENTICATION_TIMEOUT,
        "transport_factory": _PatientTransport,
    }
    if password:
        options["password"] = password
    if key and is_encrypted(key):
        options |= {"allow_agent": False, "look_for_keys": False, "pkey": _held_by_agent(key)}
    elif key:
        options |= {"key_filename": str(Path(key).expanduser()), "allow_agent": False, "look_for_keys": False}
    connection = fabric.Connection(
        address,
        user=user,
        port=port,
        gateway=gateway,
        connect_timeout=CONNECT_TIMEOUT,
        connect_kwargs=options,
        # Ignore ~/.ssh/config, which differs between operators.
        config=fabric.Config(overrides={"load_ssh_configs": False}),
    )
    connection.client.set_missing_host_key_policy(_PinnedKeys(access))
    _load_pinned(connection, access)
    return connection


def _held_by_agent(key: str) -> paramiko.AgentKey:
    """
    Return the agent's copy of an encrypted key. Trying all of the agent's keys could exceed sshd's MaxAuthTries.

    The caller closes the key's agent. Raises KeyFileError if the agent does not have the key.
    """
    agent, public = paramiko.Agent(), public_key(key)
    held = agent.get_keys()
    # Old PEM files do not reveal their public key, so they match only if the agent has a single key.
    matching = next(
        (agent_key for agent_key in held if agent_key.blob == public or (not public and len(held) == 1)), None
    )
    if matching is not None:
        return matching
    agent.close()
    path = Path(key).expanduser()
    next_step = f"Run `{shell_command('ssh-add', path)}`, which asks for the passphrase, then run again."
    if not os.environ.get("SSH_AUTH_SOCK"):
        next_step = (
            f"SSH_AUTH_SOCK is not set, so no SSH agent is available. {next_step} If that cannot connect, first run "
            '`eval "$(ssh-agent)"`. With sudo, keep the variable: `sudo --preserve-env=SSH_AUTH_SOCK …`.'
        )
    raise KeyFileError(
        f"the SSH key {path} cannot be used",
        why="it has a passphrase, and no SSH agent has it loaded",
        next_step=next_step,
    )


def _load_pinned(connection: Any, access: SshAccess) -> None:
    """Load only this host's keys. Parsing all keys for each of hundreds of connections takes minutes."""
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
    Check that the login runs commands, and return the prefix for becoming root. If it contains `-S`, sudo reads the
    password from standard input.

    Raises:
        AuthenticationFailedError: The login or sudo cannot be used, or the password is missing or wrong.
        NoLoginError: The host accepts no logins at present.
        EOFError, OSError, paramiko.SSHException: The connection was lost.
    """
    if not spec.ssh.become:
        _run(connection, spec, ["true"])
        return []
    if not (stderr := _command_error(connection, spec, ["sudo", "-n", "true"])):
        return ["sudo", "-n", "--"]
    _raise_unless_about_the_password(spec, stderr)
    if not access.become_password:
        raise AuthenticationFailedError(
            "sudo asks for a password",
            why=f"user {spec.ssh.user} may not use sudo without one: {stderr}",
            next_step="Run with --ask-become-pass, name a file that has it in $HANSE_BECOME_PASSWORD_FILE, or allow "
            "the user NOPASSWD in sudoers.",
            host=spec.name,
        )
    # With -k, sudo always reads the password line. The password is tested alone first: sudo would take the lines of a
    # longer input as further attempts, and three failures lock the user out.
    words = ["sudo", "-k", "-S", "-p", "", "--"]
    if stderr := _command_error(connection, spec, [*words, "true"], f"{access.become_password}\n"):
        _raise_unless_about_the_password(spec, stderr)
        raise AuthenticationFailedError(
            "sudo rejected the password",
            why=f"user {spec.ssh.user}: {stderr}",
            next_step="Check the password, or allow the user NOPASSWD in sudoers.",
            host=spec.name,
        )
    return words


def _raise_unless_about_the_password(spec: HostSpec, stderr: str) -> None:
    for pattern, what, next_step in _SUDO_PROBLEMS:
        if re.search(pattern, stderr):
            raise AuthenticationFailedError(
                what, why=stderr, next_step=next_step.format(user=spec.ssh.user), host=spec.name
            )


def local_address(spec: HostSpec, access: SshAccess) -> str:
    """
    Log in and return the host's own IPv4 address: the one that the connection arrived at, which differs from the dialed
    one behind NAT. If that is loopback or IPv6, return the source address of its default route.
    """
    connection = log_in(spec, access)
    try:
        output = _run(connection, spec, ["sh", "-c", _ADDRESSES]).stdout
    except (OSError, EOFError, paramiko.SSHException) as error:
        raise silent_host_error(spec, error) from error
    finally:
        hang_up(connection)
    for address in re.findall(r"\bsrc ([0-9.]+)\s", output):
        if not address.startswith("127."):
            return str(address)
    raise InventoryError(
        "cannot discover the host's address",
        why="it was not reached over IPv4 and has no IPv4 default route",
        next_step="Set the host's `address` in the inventory.",
        host=spec.name,
    )


def silent_host_error(spec: HostSpec, error: Exception) -> NoLoginError:
    return NoLoginError(
        "the host accepted the login but does not respond",
        why=str(error) or type(error).__name__,
        next_step="Check the host's load and `journalctl -u ssh`, then run again.",
        host=spec.name,
    )


def login_error(spec: HostSpec, error: NotStartedError) -> HostUnreachableError:
    if error.exit_code == _NO_SESSION:
        return silent_host_error(spec, error)
    return AuthenticationFailedError(
        f"the login of user {spec.ssh.user} does not run commands",
        why=str(error),
        next_step="Check that the user's password has not expired, that the user has a shell and no forced command, "
        "and that the shell's startup files neither start another program nor wait for input without a terminal.",
        host=spec.name,
    )


def _run(connection: Any, spec: HostSpec, argv: Sequence[str], stdin: str = "") -> CommandResult:
    """Run a short command as the login user."""
    session = Session(open_channel(connection))
    try:
        session.start(argv, has_input=bool(stdin))
    except NotStartedError as error:
        raise login_error(spec, error) from error
    with contextlib.suppress(OSError):  # the command exited without reading; its result says why
        session.channel.sendall(stdin.encode())
    return session.finish()


def _command_error(connection: Any, spec: HostSpec, argv: Sequence[str], stdin: str = "") -> str:
    """Run a command. Return an empty string if it succeeds, otherwise its error output in English."""
    result = _run(connection, spec, ["env", "LC_ALL=C", *argv], stdin)
    return " ".join(result.failure.split()) if result.exit_code else ""
