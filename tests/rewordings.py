"""
Draw a cluster, and write its inventory in different words.

A description is an inventory in which the parts that have several wordings are marked. It is independent of the
product's own table of meanings.
"""

import json
import random
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

MASTER, MEMBER, WORKER = ["control_plane", "etcd", "node"], ["etcd", "node"], ["node"]
_GROUPS = {"control_plane": "kube_control_plane", "etcd": "etcd", "node": "kube_node"}


class Either:
    """Any of these values."""

    def __init__(self, *values: Any) -> None:
        self.values = values


class AnyOrder(Either):
    """A list of all these values."""


@dataclass
class Default:
    """A value that may be left out."""

    value: Any


def _settings(is_dual_stack: bool) -> dict[str, Any]:
    """Return the cluster's settings. Each cluster has some of them."""
    pool = (
        AnyOrder(Either("fd00:1::c8", "FD00:1:0::00C8"), Either("fd00:1::100/120", "fd00:1:0:0::100/120"))
        if is_dual_stack
        else AnyOrder(Either("192.0.2.200", "192.0.2.200/32"), Either("192.0.2.208/29", "192.0.2.208/255.255.255.248"))
    )
    routers = ["192.0.2.1", "192.0.2.2"]
    return {
        "network": {"load_balancer_addresses": pool},
        "bgp": {"asn": 64512, "bfd": Default(False), "routers": AnyOrder(*({"address": a, "asn": 1} for a in routers))},
        "monitoring": {
            "retention_days": Default(15),
            "alertmanagers": AnyOrder(Either("a.example:9093", "A.Example:9093"), "b.example:9093"),
            "remote_write": AnyOrder(Either("https://a.example/w", "https://a.example:443/w"), "http://b.example/w"),
        },
        "logs": {"to": Either("kafka://a.example:9092,b.example:9092/t", "kafka://b.example:9092,a.example:9092/t")},
        "proxy": {
            "url": Either("http://proxy.example:3128", "http://proxy.example:3128/"),
            "no_proxy": AnyOrder(Either("a.example", "A.example"), "198.51.100.0/24"),
        },
        "registries": {
            "a.example": {"mirrors": [Either("https://m.example", "https://m.example/"), "https://n.example"]},
            "b.example": {"insecure": Default(False), "credentials": Either("login", "./login")},
            "c.example": {"credentials": "login"},
        },
        "maintenance_window": {
            "days": Either(AnyOrder(*["mon", "tue", "wed", "thu", "fri", "sat", "sun"]), None),
            "start": "02:00",
            "end": "05:00",
            "time_zone": Default("UTC"),
        },
        "hardening": Either("cis", {"profile": Either("cis", "CIS"), "deny_external_ips": Default(True)}),
        "control_plane": {
            "extra_names": AnyOrder(Either("api.example", "API.example"), Either("fd00:2::1", "FD00:2:0::1")),
            "admission": {
                "enable": Either(
                    AnyOrder("AlwaysPullImages", "DenyServiceExternalIPs"),
                    AnyOrder("AlwaysPullImages", "DenyServiceExternalIPs", "NodeRestriction", "LimitRanger"),
                )
            },
            "oidc": {
                "issuer_url": "https://id.example",
                "client_id": "kubernetes",
                "username_claim": Default("sub"),
                "signing_algorithms": Default(["RS256"]),
                "required_claims": {"a": "1", "b": Either(2, "2")},
            },
            "service_accounts": {
                "issuer": Default("https://kubernetes.default.svc.cluster.local"),
                "audiences": AnyOrder("vault", "mesh"),
            },
            "extra_args": {"apiserver": {"event-ttl": Either("2h", "120m", "1h60m"), "v": Either(2, "2")}},
        },
    }


def _defaults(is_dual_stack: bool) -> dict[str, Any]:
    ipv4 = {"pod_cidr": Default(Either("10.244.0.0/16", "10.244.0.0/255.255.0.0")), "node_mask_size": Default(24)}
    ipv6 = {
        "pod_cidr": Either("10.244.0.0/16,fd00:10:244::/56", "10.244.0.0/16,FD00:0010:0244:0::/56"),
        "service_cidr": Either("10.96.0.0/16,fd00:10:96::/112", "10.96.0.0/16,fd00:10:96:0:0:0:0:0/112"),
    }
    return {
        "kubernetes_version": Default(Either("1.37", 1.37)),
        "certificate_renewal": Default(Either("cluster", "Cluster")),
        "addon_subdirectories": Default(True),
        "default_storage_class": Default("instant"),
        "hardening": Default(Either("standard", {"profile": "standard", "reserve_ingress_hosts": True})),
        "monitoring": Default(False),
        "etcd": {"heartbeat_interval": Default(200), "snapshot_interval": Default(15)},
        "network": {
            **(ipv6 if is_dual_stack else ipv4),
            "domain": Default("cluster.local"),
            "pod_network": Default(Either("vxlan", "VXLAN")),
            "overlay_sources": Default(["nodes"]),
            "routed_sources": AnyOrder("198.51.100.0/24", "203.0.113.0/24"),
        },
        "control_plane": {"audit": Default(Either(True, {"max_age_days": 30}))},
    }


_OF_NODES = {
    "labels": {"example.com/rack": "r1", "example.com/disk": "ssd"},
    "sysctls": {
        "vm.max_map_count": Either(262144, "262144"),
        "net.ipv4.tcp_rmem": Either("4096 87380 6291456", "4096  87380  6291456"),
    },
    "kubelet": {
        "maxPods": Default(110),
        "podPidsLimit": Default(4096),
        "cpuManagerPolicy": Default("none"),
        "topologyManagerPolicy": "best-effort",
        "shutdownGracePeriod": Default(Either("60s", "1m")),
        "imagePullCredentialsVerificationPolicy": Default("NeverVerifyPreloadedImages"),
        "reservedSystemCPUs": Either("0-1", "0,1", "1,0"),
        "systemReserved": {"cpu": Either("500m", 0.5), "memory": Either("1Gi", "1024Mi", 1073741824)},
        "evictionHard": Default({"memory.available": Default("100Mi"), "nodefs.available": Either("10%", "10.0%")}),
        "allowedUnsafeSysctls": AnyOrder("net.core.*", "kernel.msg*"),
    },
    "runtimes": {"crun": {"binary": "/usr/bin/crun"}, "gvisor": {"type": "io.containerd.runsc.v1"}},
    "files": AnyOrder(
        {"path": "/etc/a", "content": "a", "mode": Default("0644")}, {"path": "/etc/b", "source": Either("b", "./b")}
    ),
}
_TAINTS = AnyOrder(Either("example.com/gpu:NoSchedule", "example.com/gpu=:NoSchedule"), "team=a:PreferNoSchedule")


@dataclass
class Description:
    settings: Mapping[str, Any]
    hosts: list[dict[str, Any]]
    of_nodes: Mapping[str, Any]
    """The settings of all hosts."""
    has_default_roles: bool
    """Whether the order of `hosts` implies their roles."""


def draw_cluster(chance: random.Random) -> Description:
    is_dual_stack, settings = chance.random() < 0.3, {}
    for key, value in (*_defaults(is_dual_stack).items(), *_settings(is_dual_stack).items()):
        if key not in settings or chance.random() < 0.8:
            both = isinstance(value, dict) and isinstance(settings.get(key), dict)
            settings[key] = settings[key] | value if both else value
    default_roles = [[MASTER, WORKER], [MASTER, MEMBER, MEMBER, WORKER], [MASTER] * 3 + [WORKER] * 2]
    roles = chance.choice([*default_roles, [WORKER, MASTER, WORKER], [["etcd"], ["control_plane"], WORKER]])
    hosts = []
    for number, (name, own) in enumerate(zip(chance.sample("abcdefg", len(roles)), roles, strict=True), 11):
        address = f"192.0.2.{number}"
        ssh = {"port": Default(22), "user": Default("root"), "address": Default(address)}
        if is_dual_stack:
            address = Either(f"{address},fd00:1::a{number}", f"{address},FD00:1:0::0A{number}")
        if number == 12:
            ssh["address"] = Either("127.0.0.1", "localhost")
        hosts.append({"name": Either(name, name.upper()), "address": address, "roles": own, "ssh": ssh})
    if hosts[-2]["roles"] == WORKER:
        hosts[-1]["taints"] = _TAINTS
    of_nodes = {key: value for key, value in _OF_NODES.items() if chance.random() < 0.8}
    return Description(settings, hosts, of_nodes, roles in default_roles)


def write_inventory(cluster: Description, chance: random.Random, folder: Path, *, is_new: bool = False) -> Path:
    """Write an inventory and the files that it names to `folder`. A new cluster's roles must follow from the text."""
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "login").write_text("user:password\n")
    (folder / "b").write_text("b\n")
    document, hosts = _worded(cluster.settings, chance), _worded(cluster.hosts, chance)
    is_ansible = chance.random() < 0.4
    has_roles = is_ansible or chance.random() < 0.5 or (is_new and not cluster.has_default_roles)
    if has_roles or not is_new:
        chance.shuffle(hosts)
    _place(cluster.of_nodes, document, hosts, chance)
    if is_ansible:
        return _write_ansible(document, hosts, chance, folder)
    for host in hosts:
        roles = [chance.choice([role, role.replace("control_plane", "master")]) for role in host.pop("roles")]
        host |= {"roles": chance.sample(roles, len(roles))} if has_roles else {}
    document["hosts"] = hosts
    if chance.random() < 0.3:
        text = json.dumps(document, indent=chance.choice([None, 2]))
    else:  # a value that occurs twice gets an anchor
        text = "# A comment\n" + yaml.safe_dump(document, sort_keys=False, default_flow_style=chance.random() < 0.3)
    (folder / "inventory").write_text(text)
    return folder / "inventory"


def _worded(value: Any, chance: random.Random) -> Any:
    if isinstance(value, AnyOrder):
        return _worded(chance.sample(value.values, len(value.values)), chance)
    if isinstance(value, Either):
        return _worded(chance.choice(value.values), chance)
    if isinstance(value, Default):
        return _worded(value.value, chance) if chance.random() < 0.5 else None
    if isinstance(value, Mapping):
        items = [(key, _worded(item, chance)) for key, item in chance.sample(list(value.items()), len(value))]
        return {key: item for key, item in items if item is not None}
    return [_worded(item, chance) for item in value] if isinstance(value, list) else value


def _place(settings: Mapping[str, Any], document: dict[str, Any], hosts: list[Any], chance: random.Random) -> None:
    """Give each setting of the nodes to the cluster, to a group of all hosts, or to each host."""
    for key, value in settings.items():
        place, worded = chance.choice(["group", "hosts", "same for hosts", *["cluster"] * (key != "labels")]), None
        if place == "cluster":
            document[key] = _worded(value, chance)
        elif place == "group":
            document.setdefault("groups", {}).setdefault("all", {})[key] = _worded(value, chance)
        for host in hosts:
            if place == "group":
                host["groups"] = ["all"]
            elif place != "cluster":
                host[key] = worded = worded if worded and place == "same for hosts" else _worded(value, chance)


def _write_ansible(document: dict[str, Any], hosts: list[Any], chance: random.Random, folder: Path) -> Path:
    """Write the inventory with kubespray's groups and variables, as INI or YAML."""
    folder = folder / f"ansible-{chance.getrandbits(32):x}"
    shared = {"hanse": document | {"base_directory": str(folder.parent)}}
    if "pod_cidr" in document["network"]:
        shared["kube_pods_subnet"] = document["network"].pop("pod_cidr")
    groups = {group: [host["name"] for host in hosts if role in host["roles"]] for role, group in _GROUPS.items()}
    variables = {}
    for host in hosts:
        ssh, address = host.pop("ssh"), host.pop("address")
        own = {
            "ip": address,
            "ansible_host": ssh.get("address", address.partition(",")[0]),
            "ansible_port": ssh.get("port"),
        }
        own |= {"node_labels": host.pop("labels", None), "node_taints": host.pop("taints", None)}
        own["hanse_host"] = {key: value for key, value in host.items() if key not in ("name", "roles")}
        variables[host["name"]] = {key: value for key, value in own.items() if value}
    if chance.random() < 0.5:
        children = {group: {"hosts": dict.fromkeys(names)} for group, names in groups.items()}
        files = {"hosts.yaml": {"all": {"hosts": variables, "vars": shared, "children": children}}}
    else:
        files = {"hosts.ini": "".join(f"[{group}]\n" + "\n".join(names) + "\n" for group, names in groups.items())}
        files |= {"group_vars/all.yml": shared} | {f"host_vars/{name}.yml": own for name, own in variables.items()}
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(content if isinstance(content, str) else yaml.safe_dump(content, sort_keys=False))
    return folder / next(iter(files))
