"""
Convert a ClusterSpec to an Ansible inventory with one group per role and each host's variables.

The roles read these variables:

- hanse_cluster: each setting that names a `variable`, and name, node_cidr_mask_size, node_cidr_mask_size_ipv6
  (dual-stack only), dns_address, api_servers (URLs), etcd (list of {name, address, client_url, peer_url}),
  waits_for_all_members and service_account_issuer. For a federation also has_forwarded_ports, api_name (or ""),
  api_name_addresses, dns_zone (or ""), zone_served (provider, servers, zone_id, private, secondaries) and name_servers
  (the addresses of its own name servers). With a maintenance window also hosts_without_node (their names).
- hanse_cluster.masters: the address of each master, by name.
- hanse_cluster.monitoring (empty if disabled): url of Prometheus, retention_days, retention_gigabytes,
  memory_megabytes, alertmanagers (a list), remote_write (list of {url, username, password}, the last two optional).
- hanse_host: name, address, roles, labels, taints, interface, snapshot_times (systemd OnCalendar= values), monitors
  (whether it runs Prometheus), measured (whether Prometheus scrapes its host metrics), ships_logs, node_ips (dual-stack
  only; both addresses, comma-separated), etcd_release (the release that its etcd member runs).
- hanse_host.api_url, client_url and peer_url: where the other hosts reach its API server and its etcd member.
- hanse_host.ports (api, etcd_client, etcd_peer): where they listen, which depends on hanse_host.shares_machine.
- hanse_python (only with shares_machine): the command that runs Python in the host's container.
- hanse_host.targets (only the host that runs Prometheus): masters, etcd, ingress and log_shippers (lists of {name,
  address}; only nodes, whose kubelets expose their metrics). Ansible evaluates shared variables again for each host, so
  lists that grow with the cluster do not belong in hanse_cluster.
- hanse_settings: the files and flags that result from the operator's settings; see `inventory.settings.export`.
- hanse_release: digest of the release under /opt/hanse/releases.
- hanse_renewed: certificates that hosts renew themselves, as paths under /etc/kubernetes/pki without .crt or .key.
- hanse_log_files (nodes): name under /etc/kubernetes/log-shipper -> file on the operator's machine.
- hanse_addons (masters): path under /etc/kubernetes/addons -> file on the operator's machine.
- hanse_pki: path under /etc/kubernetes/pki -> file on the operator's machine. Secrets are never put in variables.
"""

import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from typing import Any
from urllib.parse import unquote

from inventory.field import variables_of
from inventory.model import CONTAINER_DIR, PROMETHEUS_PORT, ClusterSpec, HostSpec, NetworkSettings, Role, url_host
from inventory.settings.node_labels import kubelet_labels
from inventory.snapshot_times import calendar

_WITH_LOGIN = re.compile(r"(https?://)([^/?#:]*)(?::([^/?#]*))?@(.*)")


@dataclass(frozen=True, kw_only=True, slots=True)
class ExportContext:
    """Values that Ansible needs and that are not part of the inventory."""

    release: str
    known_hosts: str
    """File with the pinned host keys."""
    pki: Mapping[str, Mapping[str, str]]
    """Host name -> its `hanse_pki`."""
    interfaces: Mapping[str, str]
    """Host name -> interface that holds its address."""
    etcd_releases: Mapping[str, str] = field(default_factory=dict)
    """Host name -> release that its etcd member runs, if it differs from `release`."""
    interpreters: Mapping[str, str] = field(default_factory=dict)
    """Host name -> the Python that runs Ansible's modules there."""
    renewed: Sequence[str] = ()
    """The value of `hanse_renewed`."""
    provider_ids: Mapping[str, str] = field(default_factory=dict)
    """Host name -> `spec.providerID` of its Node, in a cloud."""
    log_files: Mapping[str, str] = field(default_factory=dict)
    """The value of `hanse_log_files`."""
    addons: Mapping[str, str] = field(default_factory=dict)
    """The value of `hanse_addons`."""
    keys: Mapping[str, str] = field(default_factory=dict)
    """Private key path in the inventory -> path to pass to OpenSSH, if it differs."""


def ansible_inventory(
    spec: ClusterSpec, context: ExportContext, hosts: Sequence[HostSpec] | None = None
) -> dict[str, Any]:
    """
    Return Ansible's JSON inventory for `hosts`, by default all of the cluster.

    Host variables are under `all`; the role groups list only host names.
    """
    hosts = spec.hosts if hosts is None else hosts
    shared = {
        "hanse_cluster": cluster_variables(spec),
        "hanse_release": context.release,
        "hanse_renewed": list(context.renewed),
    }
    return {
        "all": {
            "hosts": {host.name: _host_variables(spec, host, context) for host in hosts},
            "vars": shared,
            "children": {
                role.value: {"hosts": {host.name: {} for host in hosts if host.has(role)}}
                for role in Role
                if spec.with_role(role)
            },
        }
    }


def as_literal(value: Any) -> Any:
    """Mark every string in an inventory, in Ansible's JSON notation, so that it is never evaluated as a template."""
    if isinstance(value, str):
        return {"__ansible_unsafe": value}
    if isinstance(value, Mapping):
        return {key: as_literal(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [as_literal(item) for item in value]
    return value


def cluster_variables(spec: ClusterSpec) -> dict[str, Any]:
    without_node = [host.name for host in spec.hosts if not host.has(Role.NODE)]
    return {
        **({"hosts_without_node": without_node} if spec.settings.maintenance_window else {}),
        **({"cloud": asdict(spec.cloud)} if spec.cloud else {}),
        **({"anonymous_readyz": True} if spec.provider.is_cloud and spec.control_plane.load_balancer else {}),
        "name": spec.name,
        **variables_of(spec),
        **_mask_sizes(spec.network),
        **({} if "any" in spec.overlay_sources else {"overlay_sources": list(spec.overlay_sources)}),
        **({"routed_sources": list(spec.network.routed_sources)} if spec.network.routed_sources else {}),
        "dns_address": spec.network.dns_address,
        "api_servers": list(spec.api_servers),
        "masters": {host.name: host.address for host in spec.masters},
        "etcd": [_member(host) for host in spec.with_role(Role.ETCD)],
        "waits_for_all_members": spec.etcd.wait_for_all_members,
        "has_forwarded_ports": any(host.public_address for host in spec.hosts),
        "api_name": spec.api_name,
        "api_name_addresses": list(spec.api_name_addresses),
        "service_account_issuer": spec.service_account_issuer,
        "monitoring": _monitoring(spec),
        "dns_zone": spec.federation.zone if spec.federation else "",
        "zone_served": asdict(spec.federation.served) if spec.federation else {},
        "name_servers": list(spec.name_servers),
    }


def _member(host: HostSpec) -> dict[str, str]:
    urls = {"client_url": host.etcd_client_url, "peer_url": host.etcd_peer_url}
    return {"name": host.name, "address": host.address, **urls}


def _mask_sizes(network: NetworkSettings) -> dict[str, int]:
    if len(network.pod_networks) == 1:
        return {"node_cidr_mask_size": network.share_size(network.pod_networks[0])}
    return {"node_cidr_mask_size": network.node_mask_size, "node_cidr_mask_size_ipv6": network.node_mask_size_ipv6}


def _monitoring(spec: ClusterSpec) -> dict[str, Any]:
    host = next((host for host in spec.hosts if host.monitors), None)
    if spec.monitoring is None or host is None:
        return {}
    return {
        "url": f"https://{url_host(host.address)}:{PROMETHEUS_PORT}",
        **asdict(spec.monitoring),
        "remote_write": [_receiver(url) for url in spec.monitoring.remote_write],
    }


def _targets(spec: ClusterSpec) -> dict[str, list[dict[str, str]]]:
    def named(hosts: Sequence[HostSpec]) -> list[dict[str, str]]:
        return [{"name": host.name, "address": url_host(host.address)} for host in hosts]

    return {
        "masters": named(spec.with_role(Role.CONTROL_PLANE)),
        "etcd": named([host for host in spec.with_role(Role.ETCD) if host.has(Role.NODE)]),
        "ingress": named([host for host in spec.with_role(Role.INGRESS) if host.has(Role.NODE)]),
        "log_shippers": named([host for host in spec.hosts if host.ships_logs and host.has(Role.NODE)]),
    }


def _receiver(url: str) -> dict[str, str]:
    """Split the credentials off a remote write URL, because Prometheus logs URLs including their passwords."""
    match = _WITH_LOGIN.fullmatch(url)
    if not match:
        return {"url": url}
    scheme, username, password, location = match.groups(default="")
    return {"url": scheme + location, "username": unquote(username), "password": unquote(password)}


def _snapshot_times(spec: ClusterSpec, host: HostSpec) -> list[str]:
    members = spec.with_role(Role.ETCD) if host.has(Role.ETCD) else ()
    return calendar(spec.etcd.snapshot_interval, len(members), members.index(host)) if host in members else []


def connection_variables(host: HostSpec, known_hosts: str, keys: Mapping[str, str]) -> dict[str, Any]:
    """Return the variables with which Ansible logs in to a host. The arguments are as in `ExportContext`."""
    key = keys.get(host.ssh.key, host.ssh.key)
    return {
        "ansible_host": host.reached_at,
        "ansible_port": host.ssh.port,
        "ansible_user": host.ssh.user,
        "ansible_ssh_common_args": _ssh_options(host, known_hosts, key),
        **({"ansible_ssh_private_key_file": key} if key else {}),
        **({"ansible_become": True} if host.ssh.become else {}),
    }


def _ssh_options(host: HostSpec, known_hosts: str, key_file: str) -> str:
    """
    Return the OpenSSH options for a host. They are repeated for its bastion, because `ProxyJump` does not pass them on.
    """
    options = [
        "-F none",  # use only the inventory; ~/.ssh/config differs between operators
        # Host keys are pinned per address; ignore the user's known_hosts files.
        f"-o UserKnownHostsFile={known_hosts}",
        "-o GlobalKnownHostsFile=/dev/null",
        "-o StrictHostKeyChecking=yes",
        # Detect an unresponsive host within 30 seconds; Ansible then reconnects (see ansible.cfg).
        "-o ServerAliveInterval=10",
        "-o ServerAliveCountMax=3",
    ]
    jump = []
    if hop := host.ssh.hop:
        key = [f"-i {key_file}"] if key_file else []
        through = " ".join(["ssh", *options, *key, f"-p {hop.port}", "-W [%h]:%p", f"{hop.user}@{hop.address}"])
        jump = [shlex.quote(f"-oProxyCommand={through}")]
    return " ".join([*options, "-o ControlMaster=auto", "-o ControlPersist=60s", *jump])


def _host_variables(spec: ClusterSpec, host: HostSpec, context: ExportContext) -> dict[str, Any]:
    variables: dict[str, Any] = {
        **connection_variables(host, context.known_hosts, context.keys),
        "ansible_python_interpreter": context.interpreters.get(host.name, "/usr/bin/python3"),
        "hanse_host": {
            **_member(host),
            "api_url": host.advertised_api_url,
            "ports": asdict(host.ports),
            "shares_machine": host.shares_machine,
            **({"node_ips": ",".join(host.addresses)} if host.second_address else {}),
            "roles": sorted(role.value for role in host.roles),
            "labels": kubelet_labels(host.labels),
            "taints": list(host.taints),
            "interface": host.interface or context.interfaces.get(host.name, ""),
            "snapshot_times": _snapshot_times(spec, host),
            "monitors": host.monitors,
            "measured": host.measured,
            "ships_logs": host.ships_logs,
            "runs_kube_proxy": host.runs_kube_proxy,
        },
        "hanse_pki": dict(context.pki.get(host.name, {})),
    }
    if host.shares_machine:  # the operator's own playbooks run on the machine
        variables["hanse_python"] = [f"{CONTAINER_DIR}/enter", variables["ansible_python_interpreter"]]
        variables["ansible_python_interpreter"] = "/usr/bin/python3"
    if host.has(Role.NODE):
        variables["hanse_log_files"] = dict(context.log_files) if host.ships_logs else {}
    if host.has(Role.CONTROL_PLANE):
        variables["hanse_addons"] = dict(context.addons)
    if host.monitors:
        variables["hanse_host"]["targets"] = _targets(spec)
    if host.name in context.provider_ids:
        variables["hanse_host"]["provider_id"] = context.provider_ids[host.name]
    if host.has(Role.ETCD):
        variables["hanse_host"]["etcd_release"] = context.etcd_releases.get(host.name, context.release)
    return variables
