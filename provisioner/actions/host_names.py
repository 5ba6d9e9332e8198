"""
Replace an inventory's host names and SSH aliases with addresses, and discover the addresses that it omits.

The result is stored with the cluster, so later commands and other operators do not depend on this machine's DNS or SSH
configuration. Names are resolved again whenever the inventory is passed to a command.
"""

import dataclasses
import ipaddress
import re
import socket
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from inventory.fields import SSH
from inventory.load import checked_section
from inventory.model import HostSpec, SshSettings
from inventory.sources.ssh_config import SshConfigError, look_up
from inventory.yaml_tree import parse
from provisioner.actions.inventory_file import InventoryFile, with_own_login
from provisioner.errors import InventoryError
from provisioner.transports.login import SshAccess, local_address

_NAME = re.compile(r"[\w][\w.-]*")
_MAX_LOGINS = 16


def with_addresses(
    file: InventoryFile, known: Sequence[HostSpec], access: SshAccess | None, warn: Callable[[str], None]
) -> InventoryFile:
    """
    Return the inventory with IP addresses only. Raises ProvisionError; invalid parts are left for the loader to report.

    Args:
        known: The cluster's current hosts. They keep their discovered addresses.
        access: For logging in to discover addresses. With None, a host is assumed to have the address it resolves to.
    """
    parsed = parse(file.text)
    document: Any = parsed.value
    if parsed.faults or not isinstance(document, dict) or not isinstance(document.get("hosts"), list):
        return file
    folder = Path(file.source).parent / Path(str(document.get("base_directory") or "")).expanduser()
    addresses = {(host.name, host.reached_at, host.ssh.port): host.address for host in known}
    resolver = _Resolver(folder, document.get("ssh") or {}, addresses, access, warn)
    with ThreadPoolExecutor(_MAX_LOGINS) as pool:
        hosts = list(pool.map(resolver.resolved, document["hosts"]))
    return file if hosts == document["hosts"] else file.rewritten({**document, "hosts": hosts})


@dataclasses.dataclass(frozen=True, slots=True)
class _Resolver:
    folder: Path
    defaults: Any
    known: Mapping[tuple[str, str, int], str]
    access: SshAccess | None
    warn: Callable[[str], None]

    def resolved(self, host: Any) -> Any:
        own = host.get("ssh") or {} if isinstance(host, dict) else None
        if not isinstance(own, dict) or not isinstance(self.defaults, dict) or not isinstance(host.get("name"), str):
            return host
        ssh, address = {**self.defaults, **own}, host.get("address")
        target = ssh.get("address") or address or host["name"]
        if _is_name(address) and target != address:  # the other hosts use one name, and the operator another address
            address = self._look_up(address) or address
            host = {**host, "address": address}
        needs_address = address is None or (_is_name(address) and target == address)
        if not isinstance(target, str) or not (_is_name(target) or needs_address):
            return host
        login = {key: value for key, value in ssh.items() if value and key != "address" and key in SSH}
        if checked_section(login, SSH)[1]:
            return host
        if _is_name(target):
            configured, target = self._alias(host["name"], target)
            if configured.get("user", "root") != "root" and "user" not in ssh:
                configured["become"] = True
            own = {**{key: value for key, value in configured.items() if key not in ssh}, **own}
            ssh = {**configured, **ssh}
        # Only the bastion has to know the name of a host behind it.
        is_remote_name = _is_name(target) and bool(ssh.get("bastion")) and self.access is not None
        reached_at = "" if is_remote_name else self._look_up(target) if _is_name(target) else target
        if not is_remote_name and not _is_address(reached_at):
            return host
        if needs_address:
            address = self._discover(host["name"], reached_at or target, ssh)
        own = {key: value for key, value in own.items() if key != "address"}
        if reached_at and reached_at != address:
            own["address"] = reached_at
        return {**host, "address": address, "ssh": own}

    def _alias(self, host: str, name: str) -> tuple[dict[str, Any], str]:
        try:
            alias = look_up(name)
        except SshConfigError as error:
            raise InventoryError(
                f"cannot use the SSH configuration of {name}",
                why=str(error),
                next_step="Correct the configuration, or specify the host's IP address in the inventory.",
                host=host,
            ) from error
        return alias.settings, alias.host_name

    def _look_up(self, name: str) -> str:
        """Return the name's lowest IPv4 address, or "" after a warning."""
        try:
            address_infos = socket.getaddrinfo(name, None, socket.AF_INET, socket.SOCK_STREAM)
        except (OSError, UnicodeError) as error:
            self.warn(f"warning: cannot resolve {name} to an IPv4 address: {error}")
            return ""
        return str(min(ipaddress.IPv4Address(entry[4][0]) for entry in address_infos))

    def _discover(self, name: str, target: str, ssh: Mapping[str, Any]) -> str:
        settings = SshSettings(**{key: value for key, value in ssh.items() if key in SSH and value is not None})
        if address := self.known.get((name, target, settings.port)):
            return address
        if self.access is None:
            return target
        key = settings.key and str(self.folder / Path(settings.key).expanduser())
        settings = with_own_login(dataclasses.replace(settings, key=key, address=""))
        return local_address(HostSpec(name=name, address=target, ssh=settings), self.access)


def _is_name(value: Any) -> bool:
    """A mistyped address such as 192.0.2 is not a name, although the resolver would accept it."""
    return isinstance(value, str) and bool(_NAME.fullmatch(value)) and not value.rpartition(".")[2].isdecimal()


def _is_address(text: str) -> bool:
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    return True
