"""The state shared by the phases of one run: the spec, the gathered facts, connections and progress output."""

import dataclasses
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from inventory.model import ClusterSpec, HostSpec
from provisioner.ansible_runs import Ansible
from provisioner.bundle.builds import Builds, builds_of
from provisioner.facts.host_facts import FRESH, HostFacts
from provisioner.machines.base import MachineProvider
from provisioner.progress import Progress
from provisioner.releases import CopyRelease, copy_nothing
from provisioner.state import ClusterHome
from provisioner.transports.base import Transport
from provisioner.transports.login import SshAccess


@dataclass(frozen=True, kw_only=True, slots=True)
class Run:
    """The context of one run. `connect_hosts` adds transports and `gather_facts` adds facts."""

    spec: ClusterSpec
    home: ClusterHome
    provider: MachineProvider
    access: SshAccess
    progress: Progress
    transports: dict[str, Transport] = field(default_factory=dict)
    facts: dict[str, HostFacts] = field(default_factory=dict)
    etcd_releases: Mapping[str, str] = field(default_factory=dict)
    """Host name -> release that its etcd member runs, if it differs from the host's."""
    initial_release: str = ""
    """The release digest for a new cluster; empty for the installed release."""
    copy_release: CopyRelease = copy_nothing
    """Gets a release that this machine lacks from a host."""
    skipped_checks: frozenset[str] = frozenset()
    """IDs of the preflight checks to skip."""
    left_out: frozenset[str] = frozenset()
    """The names of the hosts that `provision cluster --without` does not contact."""
    zone_keys: Mapping[str, bytes] | None = field(default=None, repr=False)
    """A federation's zone keys from the command line; None leaves them unchanged."""
    operator_files: Mapping[str, bytes] | None = field(default=None, repr=False)
    """The files read by `phases.operator_files`; None leaves them unchanged."""
    staged_files: Path | None = None
    """A directory with `operator_files` that settings use instead of the stored files, for a trial or a dry run."""
    ready: list[Ansible] = field(default_factory=list)
    """Ansible processes started in advance, for the next file installation."""

    def narrowed(self, hosts: Iterable[HostSpec]) -> "Run":
        """Return the run limited to these hosts, so that phases touch no others. Facts and connections are shared."""
        return dataclasses.replace(self, spec=dataclasses.replace(self.spec, hosts=tuple(hosts)))

    @property
    def present(self) -> "Run":
        """The run without the hosts that are left out. Files must be generated from the whole run, to list them too."""
        return self.narrowed(host for host in self.spec.hosts if host.name not in self.left_out)

    @property
    def builds(self) -> Builds:
        return builds_of(self.spec)

    def transport(self, host: HostSpec) -> Transport:
        return self.transports[host.name]

    def waited_on(self, *hosts: HostSpec) -> list[Transport]:
        """Return the open connections to these hosts and to the API's hosts, whose speed a wait for them depends on."""
        names = {host.name for host in hosts} | {host.name for host in self.spec.hosts if host.serves_api}
        return [self.transports[name] for name in sorted(names) if name in self.transports]

    def facts_of(self, host: HostSpec) -> HostFacts:
        return self.facts.get(host.name, FRESH)
