"""A federation on dedicated hosts. The provisioner installs and removes it; this module records its state."""

import asyncio
import dataclasses
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from cluster.cli_support.home_layout import FEDERATION_HOSTS
from cluster.cli_support.operator_files import state_folder
from cluster.process.atomic_file import write_atomically
from federation.errors import UnfitHostError, WrongInputError
from federation.host.dns_provider import NO_FILES, ProviderFiles, configure_provider, zone_flags
from federation.host.home import FederationConfig, Home
from federation.provisioning import ProgressCallback, provision


@dataclass(frozen=True, kw_only=True, slots=True)
class HostOptions:
    """The host options of `federate init`. Empty values keep the current setting."""

    provider: str = ""
    nodes: int | None = None
    """Number of machines to create."""
    hosts: str = ""
    """Comma-separated addresses."""
    inventory: Path | None = None
    accept_new_host_keys: bool = False
    ask_become_pass: bool = False
    skipped_checks: tuple[str, ...] = ()
    cloud: tuple[str, ...] = ()
    """Cloud flags such as the region and instance type."""

    @property
    def given(self) -> bool:
        return bool(self.provider or self.nodes is not None or self.hosts or self.inventory or self.cloud)

    @property
    def chosen_provider(self) -> str:
        return self.provider or ("static" if self.hosts or self.inventory else "local")

    def arguments(self) -> list[str]:
        """Return the equivalent provisioner flags, which have the same names."""
        flags = [f"--provider={self.chosen_provider}"] if self.given else []
        flags += [f"--nodes={self.nodes}"] if self.nodes is not None else []
        flags += [f"--hosts={self.hosts}"] if self.hosts else []
        flags += [f"--inventory={self.inventory}"] if self.inventory else []
        flags += self.cloud
        flags += [f"--skip-check={check}" for check in self.skipped_checks]
        flags += ["--accept-new-host-keys"] if self.accept_new_host_keys else []
        return flags + self.password_arguments()

    def password_arguments(self) -> list[str]:
        return ["--ask-become-pass"] if self.ask_become_pass else []


class InstallResult(NamedTuple):
    """The result of installing a federation on its hosts."""

    description: FederationConfig
    changes: int
    """Number of changes made."""
    warnings: Sequence[str]
    """DNS warnings."""


def init(
    home: Home,
    wanted: FederationConfig,
    options: HostOptions,
    report: ProgressCallback,
    files: ProviderFiles = NO_FILES,
) -> InstallResult:
    """
    Install the federation on its hosts, or correct any drift.

    `files` holds the credentials of an external DNS provider, which are copied. Raises FederateError. After a
    WrongInputError, a new federation leaves no state behind.
    """
    present = home.read()
    if present is not None and not present.on_hosts:
        raise WrongInputError(
            f"federation {home.name} runs on this host",
            why="options for hosts were given",
            next_step="Add --move to move it to these hosts, or omit the options.",
        )
    if present is None:
        home.write(wanted)  # first, so that `destroy` can remove anything created later
    try:
        warnings = asyncio.run(configure_provider(home, present, wanted, files))
        if present is not None and present.dns_provider != wanted.dns_provider:
            home.write(wanted)  # the stored credentials now belong to the new provider
        zone = [f"--dns-zone={wanted.dns_zone}", *zone_flags(home, wanted)]
        done = provision(["init", home.name, *zone, *options.arguments()], report)
    except WrongInputError:
        if present is None and not has_hosts(home):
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
    return InstallResult(described, int(done["changes"]), warnings)


def attach(home: Home, report: ProgressCallback, options: HostOptions) -> None:
    """Take the configuration from the provisioner's state, after that was recovered or shared. Raises FederateError."""
    done = provision(["init", home.name, *options.arguments()], report)
    dns = done["dns"]
    config = FederationConfig(
        home.name,
        dns["zone"],
        dns_provider=dns["provider"],
        dns_servers=tuple(dns["servers"]),
        dns_zone_id=dns["zone_id"],
        dns_private_zone=dns["private"],
        dns_secondaries=",".join(dns["secondaries"]),
        data_dir=str(home.path / "data"),
        provider=done["provider"],
    )
    copies = {
        "zone-update.key": home.dns_key,
        "zone-credentials": home.dns_credentials,
        "zone-transfer.key": home.transfer_key(config),
    }
    home.path.mkdir(mode=0o700, parents=True, exist_ok=True)
    for name, source in dns["files"].items():
        if copy := copies[name]:
            write_atomically(copy, Path(source).read_bytes())
    home.write(config)


def has_hosts(home: Home) -> bool:
    """Return whether the provisioner has any hosts on record. It drops them once they are cleaned or deleted."""
    return (state_folder() / FEDERATION_HOSTS / home.name / "cluster.json").exists()
