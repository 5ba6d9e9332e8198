"""
A federation on hosts of its own: the provisioner lays it down and takes it away, this remembers that it is there.
"""

import asyncio
import dataclasses
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from cluster.cli_support.home_layout import FEDERATION_HOSTS
from cluster.cli_support.operator_files import state_folder
from cluster.process.atomic_file import write_atomically
from federation.errors import UnfitHostError, WrongInputError
from federation.host.dns_provider import NO_FILES, ProviderFiles, settle_provider, zone_flags
from federation.host.home import Description, Home
from federation.host.provisioning import Tell, provision


@dataclass(frozen=True, kw_only=True, slots=True)
class HostOptions:
    """What `federate init` was told about hosts; what is empty stays as it is."""

    provider: str = ""
    nodes: int | None = None
    """How many machines are made."""
    hosts: str = ""
    """Addresses with commas between them."""
    inventory: Path | None = None
    accept_new_host_keys: bool = False
    ask_become_pass: bool = False
    cloud: tuple[str, ...] = ()
    """Flags that say where in a cloud, and on what."""

    @property
    def given(self) -> bool:
        return bool(self.provider or self.nodes is not None or self.hosts or self.inventory or self.cloud)

    @property
    def chosen_provider(self) -> str:
        return self.provider or ("static" if self.hosts or self.inventory else "local")

    def arguments(self) -> list[str]:
        """The provisioner's flags, which are called the same."""
        found = [f"--provider={self.chosen_provider}"] if self.given else []
        found += [f"--nodes={self.nodes}"] if self.nodes is not None else []
        found += [f"--hosts={self.hosts}"] if self.hosts else []
        found += [f"--inventory={self.inventory}"] if self.inventory else []
        found += self.cloud
        found += ["--accept-new-host-keys"] if self.accept_new_host_keys else []
        return found + (["--ask-become-pass"] if self.ask_become_pass else [])


class Laid(NamedTuple):
    """A federation on its hosts."""

    description: Description
    changes: int
    """How much had to be done."""
    doubts: Sequence[str]
    """About its DNS, in words."""


def init(home: Home, wanted: Description, options: HostOptions, tell: Tell, files: ProviderFiles = NO_FILES) -> Laid:
    """
    Lay it down, or bring back what differs.

    Args:
        files: to take over, for a zone elsewhere.

    Raises WrongInputError, and leaves nothing when there was nothing; FederateError.
    """
    present = home.read()
    if present is not None and not present.on_hosts:
        raise WrongInputError(
            f"federation {home.name} runs on this host",
            why="it cannot move to others",
            next_step=f"Leave these options out, or `federate destroy {home.name}` first.",
        )
    if present is None:
        home.write(wanted)  # so that whatever is made from now on can be removed
    try:
        doubts = asyncio.run(settle_provider(home, present, wanted, files))
        zone = [f"--dns-zone={wanted.dns_zone}", *zone_flags(home, wanted)]
        done = provision(["init", home.name, *zone, *options.arguments()], tell)
    except WrongInputError:
        if present is None and not _has_hosts(home):
            home.forget()
        raise
    except OSError as error:
        raise UnfitHostError(
            f"cannot prepare federation {home.name}", why=str(error), next_step="Check the paths and their owners."
        ) from error
    described = dataclasses.replace(wanted, server=done["server"], name_servers=tuple(done["name_servers"]))
    write_atomically(home.kubeconfig, Path(done["kubeconfig"]).read_bytes())
    if described != present:
        home.write(described)
    return Laid(described, int(done["changes"]), doubts)


def stop(home: Home, tell: Tell, more: Sequence[str] = ()) -> list[str]:
    """`host: service` for each that ran."""
    stopped: list[str] = provision(["stop", home.name, *more], tell)["stopped"]
    return stopped


def destroy(home: Home, tell: Tell, more: Sequence[str] = ()) -> None:
    """Take it off its hosts, then forget it."""
    try:
        provision(["destroy", home.name, *more], tell)
    except WrongInputError:
        if _has_hosts(home):  # it lacks a password, or a cloud's credentials
            raise
        tell("no host was ever laid down for it")
    home.forget()


def _has_hosts(home: Home) -> bool:
    """Whether the provisioner knows of any: it forgets them when they are clean, or gone."""
    return (state_folder() / FEDERATION_HOSTS / home.name / "cluster.json").exists()


def states(home: Home) -> list[dict[str, Any]]:
    """Each host: name, address, and what is wrong with it. Reads only."""
    return [
        {"name": host["name"], "address": host["address"], "faults": _faults(host)}
        for host in provision(["status", home.name], lambda _: None)["hosts"]
    ]


def _faults(host: dict[str, Any]) -> list[str]:
    if host["reachable"]:
        return [host["reachable"]]
    found = [f"{unit} does not run" for unit in host["idle_units"]]
    found += ["etcd is not healthy"] if host["etcd"] == "unhealthy" else []
    return found + ([f"apiserver: {host['apiserver']}"] if host["apiserver"] not in ("", "ready") else [])
