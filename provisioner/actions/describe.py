"""Turn command-line options into a cluster spec, its machine provider and its connection settings."""

import dataclasses
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

import yaml

from cluster.settings import REGION_LABEL, ZONE_LABEL
from inventory import topology
from inventory.errors import InvalidInventoryError
from inventory.load import load_cluster, section_faults
from inventory.load_pools import declares_pools, load_pools
from inventory.model import (
    ClusterSpec,
    FederationSettings,
    HostSpec,
    LogSettings,
    MonitoringSettings,
    NetworkSettings,
    Provider,
    ZoneSettings,
)
from inventory.pools.model import NO_POOLS, NodePool
from inventory.settings import defaults
from inventory.settings.service_accounts import issuers_to_remember, with_earlier_issuers
from inventory.sources.cloud import cloud_cluster
from inventory.sources.nspawn import local_cluster, local_federation
from inventory.validate import validate_zone
from provisioner.actions.describe_cloud import NO_CLOUD, cloud_record
from provisioner.actions.immutable_fields import reject_immutable_changes, require_numbers
from provisioner.actions.inventory_file import InventoryFile, located_errors, shown, with_absolute_paths
from provisioner.actions.pending_change import require_no_pending_change
from provisioner.errors import InventoryError, ProvisionError
from provisioner.machines.base import MachineProvider
from provisioner.machines.cloud.options import CloudOptions
from provisioner.machines.programs import require_programs
from provisioner.machines.registry import descriptor_of
from provisioner.machines.subnets import choose_subnet
from provisioner.pools.declare import with_declared_pools
from provisioner.state import FEDERATION, ClusterHome, ClusterRecord


@dataclass(frozen=True, kw_only=True, slots=True)
class ClusterOptions:
    """The options of `provision cluster`. None and empty values mean the previous setting or the default."""

    nodes: int | None = None
    masters: int | None = None
    etcd_members: int | None = None
    provider: str = ""
    inventory: InventoryFile | None = None
    region: str = ""
    zone: str = ""
    """The zone label for the Nodes of local machines."""
    service_cidr: str = ""
    pod_cidr: str = ""
    """The Service and Pod CIDRs of a cluster on local machines, single-stack or dual-stack."""
    cloud: CloudOptions = NO_CLOUD
    """The location and type of cloud machines."""
    cloud_disks: bool | None = None
    """Whether to prepare the cluster for the cloud's CSI driver."""
    ingress: bool | None = None
    """Whether nodes serve Ingresses."""
    hosts: tuple[str, ...] = ()
    """Addresses of a federation's hosts, if there is no inventory file."""
    dns_zone: str = ""
    """The DNS zone of a federation."""
    release: str = ""
    """The digest of an imported release, for a new cluster."""
    logs: LogSettings | None = None
    """Overrides the inventory's log settings. Settings without a receiver revert to the inventory's."""
    addons: tuple[str, ...] | None = None
    """Absolute paths of manifests in addition to those in the inventory."""
    served: ZoneSettings | None = None
    """The DNS provider settings of the zone; None keeps the previous ones."""
    monitoring: bool | None = None
    """Whether Prometheus monitors the cluster."""
    zone_keys: Mapping[str, Path] = field(default_factory=dict)
    """Key name from `phases.zone_keys` -> the operator's file. If `served` is set, this is the complete set of keys."""


class DescribedCluster(NamedTuple):
    """The spec of a cluster or federation together with the record it was built from."""

    spec: ClusterSpec
    record: ClusterRecord


def describe_options(home: ClusterHome, options: ClusterOptions, *, adopting: bool = False) -> DescribedCluster:
    """Return the desired cluster. Writes nothing. Raises InventoryError or InvalidInventoryError."""
    known = home.read_record()
    if known and known.destroying:
        raise ProvisionError(
            f"{home.kind} {home.name} is partially destroyed",
            why="an earlier destroy did not finish",
            next_step=f"Run `{home.command('destroy')}` again, then create it again.",
        )
    if home.adoption.exists() and not adopting:
        raise ProvisionError(
            f"cluster {home.name} is partially adopted",
            why="an earlier `provision adopt` did not finish",
            next_step="Run the same `provision adopt` command again.",
        )
    require_no_pending_change(home)
    options, pools = _split_pools(home, known, options)
    if options.cloud and not Provider(options.provider or (known.provider if known else "local")).is_cloud:
        raise InventoryError(
            "these options require a cloud provider",
            why="options marked Cloud or AWS in `provision cluster --help` apply only to cloud machines",
            next_step="Remove them, or add --provider aws.",
        )
    provider = options.provider or (
        known.provider if known else "static" if options.inventory or options.hosts else "local"
    )
    if known and known.provider != provider:
        raise InventoryError(
            f"{home.kind} {home.name} cannot change its provider",
            why=f"it is {known.provider}, but you requested {provider}",
            next_step=f"Choose another name, or run `{home.command('destroy')}` first.",
        )
    if (options.service_cidr or options.pod_cidr) and not Provider(provider).is_local:
        raise InventoryError(
            "--service-cidr and --pod-network-cidr apply only to local machines",
            why="a cloud cluster uses the default networks"
            if Provider(provider).is_cloud
            else "for existing hosts, the inventory specifies the networks",
            next_step="Remove them."
            if Provider(provider).is_cloud
            else "Set `network: {service_cidr: …, pod_cidr: …}` in the inventory.",
        )
    record = _record(Provider(provider), home, known, _with_numbers(options, known))
    if home.kind == FEDERATION:
        served = options.served or (known.served if known else ZoneSettings())
        record = dataclasses.replace(record, dns_zone=_dns_zone(home, known, options), served=served)
    addons = (known.addons if known else ()) if options.addons is None else options.addons
    record = dataclasses.replace(
        record,
        release=_release(home, known, options),
        logs=_logs(known, options),
        addons=addons,
        monitoring=_monitoring(known, options),
        defaults_version=known.defaults_version if known else defaults.CURRENT,
        pools=known.pools if known else NO_POOLS,
        cloud_disks=_cloud_disks(Provider(provider), known, options),
    )
    if pools is not None:
        record = with_declared_pools(home.name, record, pools)
    with located_errors(record.inventory, options.inventory.original if options.inventory else ""):
        network = describe_record(home, record).network
    record = dataclasses.replace(record, ingress=_ingress(network, known, options))
    spec = describe_record(home, record)
    if known:
        current = describe_record(home, known)
        reject_immutable_changes(home, current, spec)
        if earlier_issuers := issuers_to_remember(current, spec):
            record = dataclasses.replace(record, earlier_issuers=earlier_issuers)
            spec = with_earlier_issuers(spec, earlier_issuers)
    require_numbers(home, spec, options.masters, options.etcd_members)
    return DescribedCluster(spec, record)


def _split_pools(
    home: ClusterHome, known: ClusterRecord | None, options: ClusterOptions
) -> tuple[ClusterOptions, Sequence[NodePool] | None]:
    """Return the options without an inventory that declares pools, and those pools. Raises InvalidInventoryError."""
    file, provider = options.inventory, options.provider or (known.provider if known else "")
    if file is None or not declares_pools(file.text):
        return options, None
    if home.kind == FEDERATION or (provider and not Provider(provider).makes_machines):
        raise InventoryError(
            f"{home.kind} {home.name} cannot have pools",
            why="pools are only for a cluster's local or cloud machines",
            next_step=f"List `hosts` instead of `pools` in {file.shown}.",
        )
    with located_errors(file.text, file.original):
        return dataclasses.replace(options, inventory=None), load_pools(file.text, file.shown)


def _with_numbers(options: ClusterOptions, known: ClusterRecord | None) -> ClusterOptions:
    """Fill in the recorded master and etcd member counts if the options omit them."""
    if known is None:
        return options
    return dataclasses.replace(
        options,
        masters=known.masters if options.masters is None else options.masters,
        etcd_members=known.etcd_members if options.etcd_members is None else options.etcd_members,
    )


def _release(home: ClusterHome, known: ClusterRecord | None, options: ClusterOptions) -> str:
    """Return the release that the cluster is created with; empty for the installed release."""
    if known and options.release not in ("", known.release):
        raise InventoryError(
            f"{home.kind} {home.name} exists with another release",
            why="--release applies only when creating it",
            next_step=f"Run `{home.command('upgrade')} --to {options.release}`.",
        )
    return options.release or (known.release if known else "")


def _ingress(network: NetworkSettings, known: ClusterRecord | None, options: ClusterOptions) -> bool:
    """
    Return whether to serve Ingresses: the option, then the inventory, then the record. Only new clusters get a default.
    """
    if options.ingress is not None:
        return options.ingress
    if network.ingress is not None:
        return network.ingress
    return known.ingress if known else bool(network.load_balancer_addresses)


def _cloud_disks(provider: Provider, known: ClusterRecord | None, options: ClusterOptions) -> bool:
    if options.cloud_disks and not provider.is_cloud:
        raise InventoryError(
            "--cloud-disks requires a cloud provider",
            why=f"provider {provider} has no disk service",
            next_step="Remove it, and use the StorageClass `local`.",
        )
    return bool(known and known.cloud_disks) if options.cloud_disks is None else options.cloud_disks


def _logs(known: ClusterRecord | None, options: ClusterOptions) -> LogSettings:
    """Return the log settings. Raises InvalidInventoryError for a URL that is unsafe in a systemd unit."""
    if options.logs is None:
        return known.logs if known else LogSettings()
    if errors := section_faults("logs", {"to": options.logs.to}):
        raise InvalidInventoryError("command line", errors)
    return options.logs


def _monitoring(known: ClusterRecord | None, options: ClusterOptions) -> bool | None:
    """Return the monitoring override. A newly given inventory resets it, unless the command line sets it."""
    if options.monitoring is not None or options.inventory is not None:
        return options.monitoring
    return known.monitoring if known else None


def _dns_zone(home: ClusterHome, known: ClusterRecord | None, options: ClusterOptions) -> str:
    wanted = options.dns_zone.lower().removesuffix(".")
    if known is None:
        if not wanted:
            raise InventoryError(
                f"federation {home.name} needs a DNS zone",
                why="the DNS names of its Services are created in that zone",
                next_step="Specify one, e.g. --dns-zone=fed.example.com.",
            )
        if errors := validate_zone(wanted):
            raise InvalidInventoryError("command line", errors)
        return wanted
    if wanted and wanted != known.dns_zone:
        raise InventoryError(
            f"federation {home.name} cannot change its zone",
            why=f"it is {known.dns_zone}, but you requested {wanted}",
            next_step=f"Choose another name, or run `{home.command('destroy')}` first.",
        )
    return known.dns_zone


def _static_record(home: ClusterHome, known: ClusterRecord | None, options: ClusterOptions) -> ClusterRecord:
    if options.region or options.zone:
        raise InventoryError(
            "--region and --zone do not apply to existing hosts",
            why="the inventory specifies the location of each host",
            next_step="Set `labels: {topology.kubernetes.io/region: …, topology.kubernetes.io/zone: …}` in "
            "the inventory.",
        )
    if options.nodes is not None:
        raise InventoryError(
            f"--nodes cannot be combined with {'--hosts' if options.hosts else 'an inventory'}",
            why=f"{'it' if options.hosts or options.inventory else 'the inventory of this cluster'} already "
            f"lists the hosts",
            next_step="Remove --nodes, and list the hosts there.",
        )
    if options.inventory is not None and options.hosts:
        raise InventoryError(
            "--hosts cannot be combined with --inventory",
            why="both specify the hosts",
            next_step="Remove one of them.",
        )
    if options.hosts:
        return ClusterRecord(
            provider=Provider.STATIC,
            inventory=_listed(home.name, options.hosts),
            inventory_name="command line",
            quorum_formed=known.quorum_formed if known else False,
        )
    if options.inventory is None:
        if known:
            return dataclasses.replace(known, masters=options.masters, etcd_members=options.etcd_members)
        other = ", or addresses with --hosts" if home.kind == FEDERATION else ""
        raise InventoryError(
            "no hosts specified",
            why="provider static needs an inventory file",
            next_step=f"Specify one with --inventory FILE{other}. `provision schema` prints the file format.",
        )
    return ClusterRecord(
        absent=known.absent if known else (),
        roles=known.roles if known else {},
        quorum_formed=known.quorum_formed if known else False,
        provider=Provider.STATIC,
        masters=options.masters,
        etcd_members=options.etcd_members,
        inventory=options.inventory.text,
        inventory_name=options.inventory.source,
    )


def _cloud_record(home: ClusterHome, known: ClusterRecord | None, options: ClusterOptions) -> ClusterRecord:
    if options.inventory is not None or options.hosts:
        raise InventoryError(
            "--inventory and --hosts cannot be used with a cloud provider",
            why="the provider creates the machines and assigns their addresses, so an inventory can list only `pools`",
            next_step="Use --nodes N, or --provider static.",
        )
    if options.zone:
        raise InventoryError(
            "--zone is for local machines",
            why="a cloud cluster spans several zones",
            next_step="Specify them with --zones.",
        )
    provider = Provider(options.provider or (known.provider if known else ""))
    cloud_options = dataclasses.replace(options.cloud, region=options.region)
    numbers = {"nodes": options.nodes, "masters": options.masters, "etcd_members": options.etcd_members}
    return cloud_record(home, known, provider, cloud_options, **numbers)


def _local_record(home: ClusterHome, known: ClusterRecord | None, options: ClusterOptions) -> ClusterRecord:
    if options.inventory is not None or options.hosts:
        raise InventoryError(
            "--inventory and --hosts cannot be used with local machines",
            why="their addresses are assigned automatically, so an inventory can list only `pools`",
            next_step="Use --nodes N, or --provider static.",
        )
    nodes = options.nodes if options.nodes is not None else known.nodes if known else 1
    if options.nodes is not None and known and known.absent:
        nodes += len(known.absent)  # the numbers of removed machines are not reused
    if known is None:
        require_programs()
    networks = _networks(
        options.service_cidr or (known.service_cidr if known else ""),
        options.pod_cidr or (known.pod_cidr if known else ""),
    )
    if known:
        current = _networks(known.service_cidr, known.pod_cidr)
        if networks != current and networks.families == current.families:
            raise InventoryError(
                f"cluster {home.name} cannot change its networks",
                why=f"it uses {current.service_cidr} for Services and {current.pod_cidr} for Pods",
                next_step=f"Choose another name, or run `{home.command('destroy')}` first.",
            )
    subnet = known.subnet if known else free_subnet(home, networks)
    return ClusterRecord(
        provider=Provider.LOCAL,
        nodes=nodes,
        masters=options.masters,
        etcd_members=options.etcd_members,
        subnet=subnet,
        service_cidr=options.service_cidr or (known.service_cidr if known else ""),
        pod_cidr=options.pod_cidr or (known.pod_cidr if known else ""),
        region=options.region or (known.region if known else ""),
        zone=options.zone or (known.zone if known else ""),
        absent=known.absent if known else (),
        roles=known.roles if known else {},
        quorum_formed=known.quorum_formed if known else False,
    )


def _record(
    provider: Provider, home: ClusterHome, known: ClusterRecord | None, options: ClusterOptions
) -> ClusterRecord:
    if not provider.makes_machines:
        return _static_record(home, known, options)
    return (_local_record if provider.is_local else _cloud_record)(home, known, options)


def free_subnet(home: ClusterHome, networks: NetworkSettings, *more: str) -> str:
    """Choose a free subnet for local machines, also avoiding the subnets in `more`."""
    own = map(str, (*networks.service_networks, *networks.pod_networks))
    return choose_subnet((*own, *more, *home.subnets_of_others()))


def _listed(name: str, addresses: Sequence[str]) -> str:
    """Return an inventory for hosts that are given only by address."""
    hosts = [{"name": f"{name}-{number}", "address": address} for number, address in enumerate(addresses, 1)]
    return yaml.safe_dump({"hosts": hosts})


def describe_record(home: ClusterHome, record: ClusterRecord) -> ClusterSpec:
    """Build the spec of the cluster or federation in a record."""
    described = with_earlier_issuers(_as_described(home, record), record.earlier_issuers)
    described = dataclasses.replace(
        described,
        quorum_formed=record.quorum_formed,
        defaults_version=record.defaults_version,
        logs=record.logs if record.logs.to else described.logs,
        addons=(*described.addons, *record.addons),
    )
    if record.monitoring is not None:
        settings = (described.monitoring or MonitoringSettings()) if record.monitoring else None
        described = dataclasses.replace(described, monitoring=settings)
    if record.absent or record.roles:
        described = topology.with_changes(described, record.absent, record.roles)
    return topology.with_node_services(topology.with_monitoring(topology.with_ingress(described, record.ingress)))


def _as_described(home: ClusterHome, record: ClusterRecord) -> ClusterSpec:
    federation = None
    if home.kind == FEDERATION:
        federation = FederationSettings(zone=record.dns_zone, served=record.served)
    if federation and Provider(record.provider).is_local:
        return local_federation(home.name, record.nodes, record.subnet, str(home.ssh_key), federation)
    if Provider(record.provider).is_local:
        return local_cluster(
            home.name,
            record.nodes,
            record.subnet,
            str(home.ssh_key),
            masters=record.masters,
            etcd_members=record.etcd_members,
            labels=_topology_labels(record),
            network=_networks(record.service_cidr, record.pod_cidr),
            pools=record.pools,
        )
    if record.cloud is not None:
        return cloud_cluster(
            home.name,
            record.nodes,
            record.cloud,
            str(home.ssh_key),
            provider=Provider(record.provider),
            masters=record.masters,
            etcd_members=record.etcd_members,
            federation=federation,
            pools=record.pools,
        )
    with located_errors(record.inventory):
        spec = load_cluster(
            record.inventory,
            shown(record.inventory_name),
            name=home.name,
            masters=record.masters,
            etcd_members=record.etcd_members,
            federation=federation,
        )
    return with_absolute_paths(spec, record.inventory_name)


def _topology_labels(record: ClusterRecord) -> dict[str, str]:
    labels = {REGION_LABEL: record.region, ZONE_LABEL: record.zone}
    return {key: value for key, value in labels.items() if value}


def _networks(service_cidr: str, pod_cidr: str) -> NetworkSettings:
    """Build the network settings. Raises InvalidInventoryError for an invalid CIDR."""
    values = {"service_cidr": service_cidr, "pod_cidr": pod_cidr}
    if errors := section_faults("network", values):
        raise InvalidInventoryError("command line", errors)
    default = NetworkSettings()
    return NetworkSettings(service_cidr=service_cidr or default.service_cidr, pod_cidr=pod_cidr or default.pod_cidr)


def machine_provider(home: ClusterHome, record: ClusterRecord) -> MachineProvider:
    return descriptor_of(record.provider).machines(home, record, describe_record(home, record))


def hosts_named(spec: ClusterSpec, names: Sequence[str]) -> list[HostSpec]:
    """Return the named hosts. Raises InventoryError for an unknown name."""
    known = {host.name: host for host in spec.hosts}
    if unknown := [name for name in names if name not in known]:
        raise InventoryError(
            f"cluster {spec.name} has no host {', '.join(unknown)}",
            why=f"it has {', '.join(known)}",
            next_step="`provision status` lists them.",
        )
    return [known[name] for name in dict.fromkeys(names)]
