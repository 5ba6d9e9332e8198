"""
Compile NetworkPolicies, Pods and namespaces into the `hanse-policy` table of one node and IP family. No I/O.

Packets reach the `forward` hook after Service DNAT, so both addresses are Pod IPs. Two verdict maps either accept a
local Pod's packets or send them to a chain. Chains are named by their content and shared by Pods with the same rules. A
Pod that is in no map has just been created and is blocked. Peers are address sets, one per selector that a local Pod
needs.

Traffic from the node to its Pods bypasses `forward`, so probes work regardless of policies. The other direction is
checked only for confined Pods (cluster/api/confinement.py).
"""

import hashlib
from collections.abc import Iterable

from cluster.api.confinement import can_be_confined
from cluster.kube_proxy.network_policy.node_peers import NodeGroups
from cluster.kube_proxy.network_policy.pods import address_of
from cluster.kube_proxy.network_policy.policies import (
    Allowance,
    Direction,
    PodSet,
    Policy,
    read_policy,
    with_tunnel_addresses,
)
from cluster.kube_proxy.table import Rules, Table
from cluster.machinery.objects import Key, Object, labels_of
from cluster.net.families import family_of

TABLE = "hanse-policy"
_PASS = {Direction.INGRESS: "accept", Direction.EGRESS: "return"}
"""Allowed egress only returns, because the destination Pod's ingress rules must still be checked."""
Allowances = frozenset[Allowance]


def base_table(pod_cidr: str) -> str:
    """Return the static part of the table for this node's pod CIDR."""
    return f"""
  map egress {{
    type ipv4_addr : verdict
  }}
  map ingress {{
    type ipv4_addr : verdict
  }}
  set self {{
    type ipv4_addr . ipv4_addr
  }}
  set confined {{
    type ipv4_addr
  }}
  chain from-pod {{
    ip saddr vmap @egress
    drop
  }}
  chain to-pod {{
    ip daddr vmap @ingress
    drop
  }}
  chain forward {{
    type filter hook forward priority 10; policy accept;
    ct state established,related accept
    ip saddr . ip daddr @self accept
    ip saddr {pod_cidr} jump from-pod
    ip daddr {pod_cidr} jump to-pod
  }}
  chain input {{
    type filter hook input priority 10; policy accept;
    ip saddr @confined ct state new meta l4proto {{ tcp, udp, sctp }} th dport != 53 jump from-pod
  }}
"""


class PolicyRules:
    """Policy state of one node. Report changes with the `put_*` methods, then call `compile` and read `table`."""

    def __init__(self, node_name: str, pod_cidr: str) -> None:
        self.family = family_of(pod_cidr)
        self.table = Table(TABLE, base_table(pod_cidr), self.family)
        self.tunnels: dict[str, str] = {}
        """Node IP -> the node's address in the pod network. Put the policies again after changing it."""
        self.nodes: NodeGroups = {}
        """The nodes that peers can name. Put the policies again after changing them."""
        self._node = node_name
        self._policies: dict[str, dict[str, Policy]] = {}
        self._namespaces: dict[str, dict[str, str]] = {}
        self._pods: dict[Key, Object] = {}
        self._addresses: dict[Key, str] = {}
        self._owners: dict[str, Key] = {}
        """IP -> the Pod that got it last. The deletion of its previous owner may not have been seen yet."""
        self._local: dict[Key, dict[Direction, Allowances]] = {}
        """Local Pods with an IP -> their allowances in each isolated direction."""
        self._stale: set[Key] = set()
        self._new: set[Key] = set()
        """Local Pods that just got their IP and so have no connections."""
        self._sets: dict[str, tuple[PodSet, dict[Key, tuple[str, ...]]]] = {}
        self.tightened = True
        """Whether previously allowed traffic may now be forbidden. The caller resets it after handling that."""

    # --- changes ---

    def put_policy(self, key: Key, policy: Object | None) -> None:
        """Set or delete a policy. Raises ValueError if it is invalid, keeping the previous version."""
        read = None
        if policy is not None:
            read = with_tunnel_addresses(read_policy(policy, self.family, self.nodes), self.tunnels)
        if read == self._policies.get(key.namespace, {}).get(key.name):
            return
        policies = self._policies.setdefault(key.namespace, {})
        policies.pop(key.name, None)
        if read is not None:
            policies[key.name] = read
        elif not policies:
            del self._policies[key.namespace]
        self._stale.update(pod for pod in self._local if pod.namespace == key.namespace)

    def put_namespace(self, name: str, labels: dict[str, str] | None) -> None:
        if labels == self._namespaces.get(name):
            return
        self._namespaces.pop(name, None)
        if labels is not None:
            self._namespaces[name] = labels
        for key, pod in self._pods.items():
            if key.namespace == name:
                self._fill(key, pod)

    def put_pod(self, key: Key, pod: Object | None) -> None:
        address = "" if pod is None else address_of(pod, self.family)
        before = self._addresses.get(key, "")
        if address != before:
            self._move(key, before, address)
        if pod is None or self._owners.get(address) != key:
            self._pods.pop(key, None)
            pod = None
        else:
            self._pods[key] = pod
        self._fill(key, pod)
        if pod is not None and (pod.get("spec") or {}).get("nodeName") == self._node:
            if key not in self._local:
                self._local[key] = {}
                self._new.add(key)
            self._stale.add(key)
        elif self._local.pop(key, None) is not None:
            self._stale.add(key)

    def _move(self, key: Key, before: str, address: str) -> None:
        if self._owners.get(before) == key:
            del self._owners[before]
        self._addresses.pop(key, None)
        if address:
            self._addresses[key] = address
            other = self._owners.get(address)
            self._owners[address] = key
            if other is not None:
                self._pods.pop(other, None)
                self._fill(other, None)
                if self._local.pop(other, None) is not None:
                    self._stale.add(other)

    # --- the table -----------------------------------------------------------------------------------------

    def compile(self) -> None:
        for key in self._stale:
            self._isolate(key)
        self._stale.clear()
        self._new.clear()
        wanted = {
            address_set.name: address_set
            for directions in self._local.values()
            for allowances in directions.values()
            for opening in allowances
            for address_set in opening.sets()
        }
        for name in self._sets.keys() - wanted.keys():
            _, members = self._sets.pop(name)
            for key, elements in members.items():
                for element in elements:
                    self.table.release(key, (name, element))
        for name in wanted.keys() - self._sets.keys():
            self._sets[name] = (wanted[name], {})
            for key, pod in self._pods.items():
                self._fill_one(name, key, pod)
        self.table.put(Key("", "sets"), Rules(sets={name: address_set.body for name, address_set in wanted.items()}))

    def _isolate(self, key: Key) -> None:
        """Bring the chains and verdicts of one Pod of this node up to date."""
        owner = Key(key.namespace, f"{key.name}/rules")
        if key not in self._local:
            self.table.put(owner, None)
            return
        pod = self._pods[key]
        chosen = [p for p in self._policies.get(key.namespace, {}).values() if p.pods.matches(labels_of(pod))]
        isolated = {
            direction: Allowances().union(*(p.allowances[direction] for p in chosen if direction in p.allowances))
            for direction in Direction
            if any(direction in policy.allowances for policy in chosen)
        }
        confining = [p.allowances[Direction.EGRESS] for p in chosen if p.confines and Direction.EGRESS in p.allowances]
        if is_confined := bool(confining) and can_be_confined(pod):
            isolated[Direction.EGRESS] = Allowances().union(*confining)
        self.tightened = self.tightened or (isolated != self._local[key] and key not in self._new)
        self._local[key] = isolated
        address = self._addresses[key]
        rules = Rules()
        rules.put("self", f"{address} . {address}")
        if is_confined:
            rules.put("confined", address)
        for direction, verdict in _PASS.items():
            if direction in isolated:
                lines = _chain(direction, isolated[direction])
                chain = f"{direction}-{hashlib.sha256(' '.join(lines).encode()).hexdigest()[:16]}"
                rules.own_chains[chain] = lines
                verdict = f"goto {chain}"
            rules.put(str(direction), address, verdict)
        self.table.put(owner, rules)

    def _fill(self, key: Key, pod: Object | None) -> None:
        for name in self._sets:
            self._fill_one(name, key, pod)

    def _fill_one(self, name: str, key: Key, pod: Object | None) -> None:
        """Update the elements that one Pod contributes to one set."""
        chosen, members = self._sets[name]
        before = members.pop(key, ())
        after = () if pod is None else chosen.elements(pod, self._namespaces.get(key.namespace, {}))
        if after:
            members[key] = after
        if before == after:
            return
        for element in before:
            self.table.release(key, (name, element))
        for element in after:
            self.table.claim(key, (name, element))
        # A deleted Pod has no connections to terminate.
        self.tightened = self.tightened or (pod is not None and bool(before))

    # --- evaluating a connection ---

    def permits(self, source: str, destination: str, protocol: str, port: int) -> bool:
        """Return whether the kernel would allow this new connection. Addresses are those after Service DNAT."""
        if source == destination:
            return True
        return self._passes(Direction.EGRESS, source, destination, destination, protocol, port) and self._passes(
            Direction.INGRESS, destination, source, destination, protocol, port
        )

    def _passes(self, direction: Direction, own: str, peer: str, destination: str, protocol: str, port: int) -> bool:
        key = self._owners.get(own)
        allowances = None if key is None else self._local.get(key, {}).get(direction)
        return allowances is None or any(
            o.admits(peer, destination, protocol, port, self._has_element) for o in allowances
        )

    def _has_element(self, element: tuple[str, str]) -> bool:
        return self.table.value(element) is not None

    def isolated(self) -> set[str]:
        """Return the IPs of local Pods that are isolated in any direction."""
        return {self._addresses[key] for key, directions in self._local.items() if directions}


def _chain(direction: Direction, allowances: Iterable[Allowance]) -> tuple[str, ...]:
    verdict = _PASS[direction]
    lines = sorted({line for opening in allowances for line in opening.lines(direction)})
    if "" in lines:
        return (verdict,)
    return (*(f"{line} {verdict}" for line in lines), "drop")
