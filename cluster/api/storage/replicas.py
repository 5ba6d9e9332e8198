"""
What the API says about replicated volumes: their records, and the condition of their claims. Pure.

A replicated volume has one PersistentVolume, and a directory of that name on two nodes. Its record says which of the
nodes has the current files. See cluster/decisions/0094-replicated-volumes.md.
"""

import contextlib
import datetime as dt
from enum import StrEnum
from typing import NamedTuple

import msgspec

from cluster import stored_formats
from cluster.api.storage.classes import LOCAL_PROVISIONER
from cluster.machinery.objects import Key, Object, annotations_of, labels_of
from cluster.machinery.timestamps import parse_time
from cluster.shell_quoting import shell_command

NAMESPACE, NAME = "kube-system", "hanse-replicas"
"""The ConfigMap with a record for each volume. One write changes the records of all claims that share a Pod."""
COPY_PREFIX = "replica-"
"""The names of the copies that are sent to replicas begin with this."""
STANDBY_PREFIX = "standby-"
"""The names of the copies for a federation's warm standby begin with this."""
PARAMETER = "replicated"
"""The StorageClass parameter that, set to "true", gives each volume a replica."""
REPLICATED = f"{LOCAL_PROVISIONER}/replicated"
"""Label, set to "true", of a PersistentVolume that has a replica, and whose node affinity can therefore change."""
GIVE_UP_NODE = f"{LOCAL_PROVISIONER}/give-up-node"
"""Annotation of a claim, with the name of its node. It waives every safeguard but fencing."""
WAIVE = f"{LOCAL_PROVISIONER}/waive"
"""Annotation of a claim, as NODE:SAFEGUARD,...: a person's request to continue without that node and these."""
DISCARD_WRITES = f"{LOCAL_PROVISIONER}/discard-writes"
"""Annotation of a claim: the name of a retained claim that cannot be created, and whose files a person gives up."""
MOVED_AT = f"{LOCAL_PROVISIONER}/moved-at"
"""Annotation of a PersistentVolume: when it came to its node. It is removed once a Pod has been ready there."""
LACKED_BY_REPLICA = " that the replica lacked"
"""Ends the reason for which the files of a former node are retained. A federation recognizes such a claim by it."""
MISSING_WRITES = f"{LOCAL_PROVISIONER}/missing-writes"
"""Annotation of a claim: sentences about what its promotions may have lost."""
RENEWAL = f"{LOCAL_PROVISIONER}/lease-renewal"
"""Annotation of a Node: a random text, which it changes to renew a lease without the replica's node."""
RENEWED_AT = f"{LOCAL_PROVISIONER}/lease-renewed-at"
"""Annotation of a Node: when it last wrote RENEWAL, on its own clock. It only tells how much a promotion loses."""
SHUTDOWN = "hanse.io/shutdown"
"""Annotation of a Node: the boot ID with which its kubelet has announced a shutdown."""
CONDITION = "SurvivesNodeLoss"
"""The type of the claim's condition. Its `lastProbeTime` is the time until which the replica has all writes."""
OUTDATED = dt.timedelta(seconds=60)
"""The age at which a replica no longer counts as current."""


class Reason(StrEnum):
    """The reasons of the condition. Only the first has the status True."""

    REPLICATED = "Replicated"
    FIRST_COPY = "FirstCopy"
    NO_OTHER_NODE = "NoOtherNode"
    REPLICA_UNAVAILABLE = "ReplicaUnavailable"
    REPLICA_OUTDATED = "ReplicaOutdated"
    POD_CANNOT_MOVE = "PodCannotMove"
    IMAGE_MISSING = "ImageMissing"
    ON_ONLY_MASTER = "OnOnlyMaster"
    REPLICA_ON_ONLY_MASTER = "ReplicaOnOnlyMaster"
    CANNOT_FENCE = "CannotFence"
    WAITS_FOR_PEERS = "WaitsForPeers"
    SWITCHING = "Switching"
    PROMOTING = "Promoting"
    WAITING_FOR_NODE = "WaitingForNode"


CAN_SWITCH = frozenset(
    {
        Reason.REPLICATED,
        Reason.ON_ONLY_MASTER,
        Reason.REPLICA_ON_ONLY_MASTER,
        Reason.CANNOT_FENCE,
        Reason.WAITS_FOR_PEERS,
    }
)
"""With these reasons, the replica is current, and a drain moves the claim to it."""


class Term(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, rename="camel"):
    """The time in which the Pods of a claim need a lease on one node, because the replica could be promoted."""

    name: str
    namespace: str
    claim: str
    """Empty in a revoked term once the claim is deleted and `node` has closed the volume."""
    node: str
    witness: str
    """The replica's node, which confirms the lease."""
    address: str = ""
    """HOST:PORT of the witness's kubelet."""
    is_enforced: bool = False
    """The kubelet and the lease guard of `node` have reported that they enforce the lease."""
    is_revoked: bool = False
    """A revoked term stays until its node has stopped using the volume, so that no paused Pod continues there."""
    complete_until: str = ""
    """After a promotion: only the files on `node` have the writes after this time."""


class Outcome(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, rename="camel"):
    """What has become of a former node's files, as a change of the claim's annotation about missing writes."""

    loss: str = ""
    """The sentences that the promotion has added. Empty if the node had no term."""
    text: str = ""
    """It takes their place. Empty if no write is missing."""


class Record(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, rename="camel"):
    node: str
    """It has the current files. The PersistentVolume's node affinity follows this field."""
    replica: str = ""
    """The node that has a complete copy."""
    others: tuple[str, ...] = ()
    """All other nodes that may have a directory of the volume, including `replica`, oldest first."""
    partners: tuple[str, ...] = ()
    """The volumes that were last used by the same Pods."""
    terms: tuple[Term, ...] = ()
    outcomes: tuple[Outcome, ...] = ()
    """Each stays until its term has ended and the claim has its text."""
    is_held: bool = False
    """A federation is about to start the application in another cluster, so the replica must not be promoted."""
    revision: int = 0
    """Increasing it makes a switch fail that has begun with the earlier record."""

    @property
    def term(self) -> Term | None:
        """That of the node with the current files."""
        return next((term for term in self.terms if term.node == self.node), None)

    def with_term(self, term: Term | None) -> "Record":
        earlier = tuple(each for each in self.terms if each.node != self.node)
        return msgspec.structs.replace(self, terms=(*earlier, term) if term else earlier)

    def encode(self) -> str:
        content = stored_formats.with_version_header(stored_formats.REPLICATED_VOLUME, msgspec.to_builtins(self))
        return msgspec.json.encode(content).decode()


class _Terms(msgspec.Struct):
    terms: tuple[Term, ...] = ()


class _Places(msgspec.Struct):
    node: str = ""
    others: tuple[str, ...] = ()


def decode_record(volume: str, text: str) -> Record:
    """Raises ValueError."""
    location = f"the record of {volume} in ConfigMap {NAMESPACE}/{NAME}"
    try:
        content = msgspec.json.decode(text)
        return msgspec.convert(
            stored_formats.migrate_to_current(stored_formats.REPLICATED_VOLUME, content, location), Record
        )
    except (stored_formats.NewerFormatError, msgspec.DecodeError, TypeError) as error:
        raise ValueError(f"cannot read {location}: {error}") from error


def records_in(config_map: Object | None) -> dict[str, Record]:
    """Return the records by the names of their volumes. Raises ValueError."""
    return {name: decode_record(name, text) for name, text in ((config_map or {}).get("data") or {}).items()}


def terms_in(config_map: Object | None) -> list[Term]:
    """Return the terms of records in any format, because nodes are upgraded after masters. Raises ValueError."""
    try:
        texts = ((config_map or {}).get("data") or {}).values()
        return [term for text in texts for term in msgspec.json.decode(text, type=_Terms).terms]
    except msgspec.DecodeError as error:
        raise ValueError(f"ConfigMap {NAMESPACE}/{NAME} is invalid: {error}") from error


def copied_from(config_map: Object | None, node: str) -> set[str]:
    """Return the node's volumes that have a directory on another one. Like `terms_in`, it reads any format."""
    volumes = set()
    for name, text in ((config_map or {}).get("data") or {}).items():
        with contextlib.suppress(msgspec.DecodeError):  # the controller reports a damaged record, and ignores it too
            if (places := msgspec.json.decode(text, type=_Places)).node == node and places.others:
                volumes.add(name)
    return volumes


def wants_replica(storage_class: Object) -> bool:
    return (storage_class.get("parameters") or {}).get(PARAMETER) == "true"


def is_replicated(volume: Object) -> bool:
    return labels_of(volume).get(REPLICATED) == "true"


def is_shutting_down(node: Object) -> bool:
    """Return whether the node has announced a shutdown, and has not started again since."""
    boot_id = ((node.get("status") or {}).get("nodeInfo") or {}).get("bootID")
    return bool(boot_id) and annotations_of(node).get(SHUTDOWN) == boot_id


def is_evicted(pod: Object, node: Object | None) -> bool:
    """Return whether a Pod that is being deleted has to leave its node, and is not only being restarted."""
    conditions = (pod.get("status") or {}).get("conditions") or ()
    is_target = any((each.get("type"), each.get("status")) == ("DisruptionTarget", "True") for each in conditions)
    return is_target or bool(((node or {}).get("spec") or {}).get("unschedulable"))


class Survival(NamedTuple):
    """The condition of a claim."""

    reason: str
    message: str
    complete_until: dt.datetime | None = None
    """On the controller manager's clock. None without a complete replica."""


def give_up_command(claim: Key, node: str) -> str:
    """Return the command that continues a claim from its replica, without the writes that only `node` has."""
    return shell_command("kubectl", "annotate", "pvc", "-n", *claim, f"{GIVE_UP_NODE}={node}")


def survival_of(claim: Object) -> Survival | None:
    for entry in (claim.get("status") or {}).get("conditions") or ():
        if entry.get("type") == CONDITION:
            time = parse_time(entry["lastProbeTime"]) if entry.get("lastProbeTime") else None
            return Survival(entry.get("reason") or "", entry.get("message") or "", time)
    return None
