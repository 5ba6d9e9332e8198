"""
The `CloudDriver` for Hetzner.

Hetzner has no idempotency tokens, but names are unique per project. A repeated call is rejected, and the resource with
that name and the cluster's label is the one that the first call created.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import Any

from provisioner.machines.cloud.driver import CloudError, CloudResource, ExistingResource, Leftover, Volume
from provisioner.machines.hetzner.choose import monthly_price
from provisioner.machines.hetzner.cluster_resources import ADMIN_PORTS, KINDS
from provisioner.machines.hetzner.session import code_of, open_client, translate_errors

Existing = Mapping[str, ExistingResource]
CLUSTER_LABEL, THING_LABEL, MASTER_LABEL = "hanse/cluster-id", "hanse/thing", "hanse/serves-api"
BALANCER = "lb11"
_ADMIN = tuple(map(str, ADMIN_PORTS))
_OF_SERVICE = "hcloud-ccm/service-uid"
"""The label that Hetzner's cloud controller sets on its load balancers."""
_CLIENTS = {
    "key": "ssh_keys",
    "network": "networks",
    "firewall": "firewalls",
    "address": "primary_ips",
    "load-balancer": "load_balancers",
    "machine": "servers",
}
_STATES = {
    "running": "running",
    "initializing": "pending",
    "starting": "pending",
    "off": "stopped",
    "stopping": "stopped",
    "deleting": "leaving",
}


class HetznerDriver:
    """Manages one cluster's resources in one project."""

    kinds: Sequence[str] = KINDS

    def __init__(self, cluster: str, cluster_id: str, key: Path) -> None:
        """`key` is the private key that machines accept; the public key is next to it."""
        self._client = open_client()
        self._cluster, self._cluster_id, self._key = cluster, cluster_id, key

    # --- observation ---

    def observe(self) -> dict[str, ExistingResource]:
        found: dict[str, ExistingResource] = {}
        with translate_errors("list the cluster's resources"):
            for kind, client in _CLIENTS.items():
                for one in getattr(self._client, client).get_all(label_selector=f"{CLUSTER_LABEL}={self._cluster_id}"):
                    found[_resource_name(one)] = _found(kind, one)
                    if kind == "machine" and one.private_net:
                        found[f"attached/{one.name}"] = ExistingResource(str(one.id))
        return found

    def _labels(self, resource: CloudResource) -> dict[str, str]:
        """
        Return a resource's labels. Values cannot contain slashes, so they become underscores, which names never
        contain.
        """
        return {CLUSTER_LABEL: self._cluster_id, THING_LABEL: resource.name.replace("/", "_")}

    # --- creation ---

    def make(self, resource: CloudResource, existing: Existing, token: str) -> ExistingResource:
        if resource.kind == "attached":
            return self._attach(resource, existing)
        calls: dict[str, Callable[[CloudResource, Existing, str], Any]] = {
            "key": self._ssh_key,
            "network": self._network,
            "firewall": self._firewall,
            "address": self._address,
            "load-balancer": self._load_balancer,
            "machine": self._machine,
        }
        name = resource.name.partition("/")[2] if resource.kind == "machine" else self._name(resource)
        with translate_errors(f"create {resource.name}"):
            try:
                return _found(resource.kind, calls[resource.kind](resource, existing, name))
            except Exception as error:
                if code_of(error) != "uniqueness_error":
                    raise
                made = getattr(self._client, _CLIENTS[resource.kind]).get_by_name(name)
                if made is None or (made.labels or {}).get(CLUSTER_LABEL) != self._cluster_id:
                    raise
                return _found(resource.kind, made)

    def _name(self, resource: CloudResource) -> str:
        return f"hanse-{self._cluster}-{resource.name.replace('/', '-')}"

    def _ssh_key(self, resource: CloudResource, _there: Existing, name: str) -> Any:
        public = self._key.with_suffix(".pub").read_text().strip()
        return self._client.ssh_keys.create(name=name, public_key=public, labels=self._labels(resource))

    def _network(self, resource: CloudResource, _there: Existing, name: str) -> Any:
        from hcloud.networks import NetworkSubnet

        region = resource.settings["region"]
        parts = [NetworkSubnet(ip_range=part, type="cloud", network_zone=region) for part in resource.settings["parts"]]
        return self._client.networks.create(
            name=name, ip_range=resource.settings["network"], subnets=parts, labels=self._labels(resource)
        )

    def _firewall(self, resource: CloudResource, _there: Existing, name: str) -> Any:
        from hcloud.firewalls import FirewallRule

        sources = list(resource.settings["sources"])
        rules = [
            FirewallRule(direction="in", protocol="tcp", port=str(port), source_ips=sources)
            for port in (ADMIN_PORTS if sources else ())
        ]
        if resource.settings["serves_names"]:
            world = ["0.0.0.0/0", "::/0"]
            rules += [FirewallRule(direction="in", protocol=p, port="53", source_ips=world) for p in ("tcp", "udp")]
        # A firewall without rules blocks all inbound traffic; having no firewall allows all of it.
        return self._client.firewalls.create(name=name, rules=rules, labels=self._labels(resource)).firewall

    def _address(self, resource: CloudResource, _there: Existing, name: str) -> Any:
        from hcloud.locations import Location

        location = Location(name=resource.settings["zone"])
        return self._client.primary_ips.create(
            type="ipv4", name=name, location=location, auto_delete=False, labels=self._labels(resource)
        ).primary_ip

    def _load_balancer(self, resource: CloudResource, existing: Existing, name: str) -> Any:
        from hcloud.load_balancer_types import LoadBalancerType
        from hcloud.load_balancers import (
            LoadBalancerAlgorithm,
            LoadBalancerHealthCheck,
            LoadBalancerHealthCheckHttp,
            LoadBalancerService,
            LoadBalancerTarget,
            LoadBalancerTargetLabelSelector,
        )
        from hcloud.locations import Location
        from hcloud.networks import Network

        port = resource.settings["port"]
        check = LoadBalancerHealthCheck(
            protocol="http",
            port=port,
            interval=5,
            timeout=3,
            retries=2,
            http=LoadBalancerHealthCheckHttp(path="/readyz", status_codes=["200"], tls=True),
        )
        masters = LoadBalancerTargetLabelSelector(f"{CLUSTER_LABEL}={self._cluster_id},{MASTER_LABEL}=yes")
        made = self._client.load_balancers.create(
            name=name,
            load_balancer_type=LoadBalancerType(name=BALANCER),
            algorithm=LoadBalancerAlgorithm(type="round_robin"),
            location=Location(name=resource.settings["zone"]),
            services=[
                LoadBalancerService(
                    protocol="tcp", listen_port=port, destination_port=port, proxyprotocol=False, health_check=check
                )
            ],
            targets=[LoadBalancerTarget(type="label_selector", label_selector=masters, use_private_ip=True)],
            public_interface=resource.settings["public"],
            network=Network(id=int(existing["network"].id)),
            labels=self._labels(resource),
        )
        made.action.wait_until_finished()
        return self._client.load_balancers.get_by_id(made.load_balancer.id)  # reload to get the assigned addresses

    def _machine(self, resource: CloudResource, existing: Existing, name: str) -> Any:
        from hcloud.firewalls import Firewall
        from hcloud.images import Image
        from hcloud.locations import Location
        from hcloud.primary_ips import PrimaryIP
        from hcloud.server_types import ServerType
        from hcloud.servers import ServerCreatePublicNetwork
        from hcloud.ssh_keys import SSHKey

        wanted, address = resource.settings, existing.get(f"address/{name}")
        made = self._client.servers.create(
            name=name,
            server_type=ServerType(name=wanted["type"]),
            image=Image(id=int(wanted["image"])),
            location=Location(name=wanted["zone"]),
            ssh_keys=[SSHKey(id=int(existing["key"].id))],
            firewalls=[Firewall(id=int(existing["firewall"].id))],
            user_data=wanted["user_data"],
            labels=self._labels(resource) | ({MASTER_LABEL: "yes"} if wanted["serves_api"] else {}),
            public_net=ServerCreatePublicNetwork(
                ipv4=PrimaryIP(id=int(address.id)) if address else None, enable_ipv6=False
            ),
            start_after_create=False,  # attach it to the network first
        )
        made.action.wait_until_finished()
        return self._client.servers.get_by_id(made.server.id)

    def _attach(self, resource: CloudResource, existing: Existing) -> ExistingResource:
        from hcloud.networks import Network
        from hcloud.servers import Server

        server = existing[f"machine/{resource.name.partition('/')[2]}"].id
        with translate_errors(f"create {resource.name}"):
            self._client.servers.attach_to_network(
                Server(id=int(server)), Network(id=int(existing["network"].id)), ip=resource.settings["address"]
            ).wait_until_finished()
        return ExistingResource(server)

    def start(self, machine: str) -> None:
        from hcloud.servers import Server

        with translate_errors(f"start server {machine}"):
            self._client.servers.power_on(Server(id=int(machine)))

    def admits(self, networks: Collection[str], existing: Existing) -> bool:
        if (firewall := self._bound_firewall(existing)) is None:
            return True
        found = {rule.port: {*rule.source_ips} for rule in firewall.rules if rule.port in _ADMIN}
        return found == ({port: {*networks} for port in _ADMIN} if networks else {})

    def admit(self, networks: Collection[str], existing: Existing) -> None:
        from hcloud.firewalls import FirewallRule

        if (firewall := self._bound_firewall(existing)) is None:
            return
        owned = [
            FirewallRule(direction="in", protocol="tcp", port=port, source_ips=sorted(networks))
            for port in (_ADMIN if networks else ())
        ]
        with translate_errors("update firewall rules"):
            others = [rule for rule in firewall.rules if rule.port not in _ADMIN]
            for action in firewall.set_rules([*owned, *others]):
                action.wait_until_finished()

    def _bound_firewall(self, existing: Existing) -> Any:
        """Return the firewall, or None if it does not exist yet."""
        if "firewall" not in existing:
            return None
        with translate_errors("read firewall rules"):
            return self._client.firewalls.get_by_id(int(existing["firewall"].id))

    # --- deletion ---

    def remove(self, name: str, there: Existing) -> None:
        kind = name.partition("/")[0]
        if kind != "attached":  # deleted with the server
            self._delete(_CLIENTS[kind], there[name].id, name)

    def _delete(self, client: str, id_: str, name: str) -> None:
        with translate_errors(f"remove {name}"):
            try:
                getattr(self._client, client).get_by_id(int(id_)).delete()
            except Exception as error:
                if code_of(error) != "not_found":
                    raise

    def leftovers(self, existing: Existing) -> Sequence[Leftover]:
        """Return the Service load balancers that Hetzner's cloud controller attached to the cluster's network."""
        if "network" not in existing:
            return ()
        with translate_errors("list load balancers"):
            balancers = self._client.load_balancers.get_all(label_selector=_OF_SERVICE)
        owned = existing["network"].id
        return [
            Leftover("load-balancer", str(one.id))
            for one in balancers
            if any(str(part.network.id) == owned for part in one.private_net or ())
        ]

    def former_disks(self) -> Sequence[Volume]:
        return ()

    def remove_leftover(self, one: Leftover) -> None:
        self._delete(_CLIENTS[one.kind], one.id, f"{one.kind} {one.id}")

    def volumes(self, known: Collection[str]) -> Sequence[Volume]:
        with translate_errors("list volumes"):
            every = self._client.volumes.get_all()
        return [Volume(str(one.id), one.size) for one in every if str(one.id) in known]

    def delete_volume(self, volume: str) -> None:
        self._delete("volumes", volume, f"volume {volume}")

    # --- costs and limits ---

    def shortages(self, cloud_resources: Sequence[CloudResource]) -> Sequence[str]:
        """Return nothing: Hetzner does not expose account limits, and only rejects requests that exceed them."""
        return ()

    def monthly_cost(self, cloud_resources: Sequence[CloudResource]) -> str:
        kinds = [resource.settings["type"] for resource in cloud_resources if resource.kind == "machine"]
        with translate_errors("read prices"):
            prices = {one.name: monthly_price(one) for one in self._client.server_types.get_all()}
        if unknown := sorted({*kinds} - prices.keys()):
            raise CloudError(
                f"Hetzner has no server type {', '.join(unknown)}",
                why="it is not in the list of server types",
                next_step="Specify another with --instance-type.",
            )
        total = sum(prices[kind] for kind in kinds)
        return (
            f"about {total:.0f} EUR per month for servers, excluding taxes, addresses and load balancer"
            if total
            else ""
        )


def _resource_name(one: Any) -> str:
    return str((one.labels or {}).get(THING_LABEL, "")).replace("_", "/")


def _found(kind: str, one: Any) -> ExistingResource:
    if kind == "machine":
        address = one.public_net.ipv4.ip if one.public_net and one.public_net.ipv4 else ""
        return ExistingResource(str(one.id), _STATES.get(one.status, "pending"), address, f"hcloud://{one.id}")
    if kind == "address":
        return ExistingResource(str(one.id), address=one.ip)
    if kind == "load-balancer":
        inside = one.private_net[0].ip if one.private_net else ""
        return ExistingResource(str(one.id), address=one.public_net.ipv4.ip if one.public_net.enabled else inside)
    return ExistingResource(str(one.id))
