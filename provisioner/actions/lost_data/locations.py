"""Where the files of local claims and snapshots are, and which of them are lost. Pure."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from cluster.api.storage import annotations, snapshots
from cluster.api.storage.claims import annotation, is_bound_to
from cluster.api.storage.classes import LOCAL_IMAGE, LOCAL_PROVISIONER, LOCAL_SUBVOLUME
from cluster.api.storage.volume_problems import Reason, problems_of
from cluster.machinery.objects import Object, labels_of, name_of
from cluster.maintenance.replica_rules import ReplicatedClaim
from cluster.node_autoscaler.local_data import host_path_nodes
from cluster.settings import LOCAL_VOLUMES_DIR
from provisioner.operations.node_volumes import HOSTNAME


@dataclass(frozen=True, slots=True)
class Location:
    holder: Object
    """A claim or a VolumeSnapshotContent."""
    nodes: frozenset[str]
    path: str
    is_provisioned: bool
    """Whether Hanse created the path. Otherwise a new host may have an empty directory there."""

    def loss(self, gone: Collection[str], missing: Collection[tuple[str, str]]) -> str:
        """Return why the files are lost, or "". `missing` has the pairs of a Node and a path that it lacks."""
        if not self.nodes or not all(node in gone or (node, self.path) in missing for node in self.nodes):
            return ""
        return ", and ".join(
            f"host {node} is gone" if node in gone else f"host {node} has no files in {self.path}"
            for node in sorted(self.nodes)
        )


def locations(
    nodes: Iterable[Object],
    volumes: Sequence[Object],
    claims: Iterable[Object],
    contents: Iterable[Object],
    pods: Iterable[Object],
    replicated: Iterable[ReplicatedClaim] = (),
) -> Iterator[Location]:
    """The volumes of CSI drivers are left out, because only the driver knows where their data is."""
    names = {labels_of(node).get(HOSTNAME, name_of(node)): name_of(node) for node in nodes}
    by_name, used = {name_of(volume): volume for volume in volumes}, host_path_nodes(volumes, pods)
    copies = {name_of(each.volume): frozenset({each.record.node, each.record.replica} - {""}) for each in replicated}
    for claim in claims:
        volume = by_name.get(claim["spec"].get("volumeName") or "")
        if volume is None or not is_bound_to(volume, claim) or claim["metadata"].get("deletionTimestamp"):
            continue
        if source := volume["spec"].get("hostPath"):
            yield Location(claim, frozenset(used[name_of(volume)]), source["path"], False)
        elif source := volume["spec"].get("local"):
            is_provisioned = annotation(volume, annotations.PROVISIONED_BY) == LOCAL_PROVISIONER
            # The link to a Btrfs volume leads nowhere until the kubelet has mounted their image.
            path = source["path"]
            if is_provisioned:
                path = path.removesuffix(f"/{LOCAL_SUBVOLUME}").removesuffix(f"/{LOCAL_IMAGE}")
            yield Location(claim, copies.get(name_of(volume)) or _pinned_to(volume, names), path, is_provisioned)
    for content in contents:
        if (host := snapshots.local_host(content)) and (handle := (content.get("status") or {}).get("snapshotHandle")):
            path = f"{LOCAL_VOLUMES_DIR}/{handle.partition('/')[2]}"
            yield Location(content, frozenset({names.get(host, host)}), path, True)


def judge_paths(
    missing: Mapping[str, Mapping[str, bool]], nodes: Iterable[Object], confirmed: Collection[str]
) -> tuple[set[tuple[str, str]], set[tuple[str, str]]]:
    """
    Return the pairs of a Node and a path whose files are lost, and all pairs whose files are absent.

    `missing` has, by Node, each path that it lacks and whether that was on its current disk. On the `confirmed` Nodes,
    no other disk has the files.
    """
    absent = {(node, path) for node in missing for path in missing[node]}
    lost = {(node, path) for node, path in absent if missing[node][path] or node in confirmed}
    for node in nodes:
        for problem in problems_of(node):
            pair = (name_of(node), f"{LOCAL_VOLUMES_DIR}/{problem.volume}")
            if problem.reason == Reason.VOLUME_HIDDEN:
                lost.discard(pair)
            elif problem.reason == Reason.VOLUME_MISSING:  # only the kubelet looks into the images
                absent.add(pair)
                lost |= {pair} if name_of(node) in confirmed else set()
    return lost, absent


def _pinned_to(volume: Object, names: Mapping[str, str]) -> frozenset[str]:
    """Return the Nodes that the volume's affinity names. Empty if it may also select others."""
    pinned: set[str] = set()
    for term in ((volume["spec"].get("nodeAffinity") or {}).get("required") or {}).get("nodeSelectorTerms") or ():
        expressions = term.get("matchExpressions") or ()
        hosts = next((e["values"] for e in expressions if (e["key"], e["operator"]) == (HOSTNAME, "In")), ())
        if not hosts:
            return frozenset()
        pinned.update(names.get(host, host) for host in hosts)
    return frozenset(pinned)
