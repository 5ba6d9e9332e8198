"""Say whether the claims of a group whose node lives would survive its loss. Pure."""

import re

from cluster.api.storage.replicas import OUTDATED, Reason
from cluster.data.copies.pods.images import CANNOT_PULL
from cluster.data.replicas.facts import Facts
from cluster.data.replicas.groups import Group
from cluster.data.replicas.promotion import is_fenced, request_command
from cluster.machinery.objects import controller_of, name_of
from cluster.shell_quoting import shell_command

COPY, TIDY, IMAGES, FOLLOW = "copy", "tidy", "images", "follow"
"""The kinds of jobs. A group runs at most one of each."""
FILES = "files"
"""Among the errors of the jobs, it says that the group's node responds, but lacks the files of a volume."""


def survival(group: Group, facts: Facts, target: str) -> tuple[Reason, str]:
    if FILES in facts.errors:
        return Reason.WAITING_FOR_NODE, _without_files(group, facts)
    reason, message = _without_replica(group, facts, target) or _with_replica(group, facts)
    if error := facts.errors.get(TIDY) or facts.errors.get(FOLLOW):
        message += f" {_sentence(error)}"
    return reason, message


def last_failure(facts: Facts) -> str:
    return f" The last attempt failed: {facts.errors[COPY].rstrip('.')}." if COPY in facts.errors else ""


def is_source_broken(group: Group, facts: Facts) -> bool:
    """Return whether the group's own node lacks its files, or is the one on which the copies fail."""
    return FILES in facts.errors or bool(
        re.search(rf"node {re.escape(group.node)}(?![.-]*\w)", facts.errors.get(COPY, ""))
    )


def _sentence(text: str) -> str:
    return f"{text[0].upper()}{text[1:].rstrip('.')}."


def _repair(facts: Facts, name: str) -> str:
    """Return a sentence with the command for a node that cannot be used, unless Hanse itself is working on it."""
    if (node := facts.node(name)).is_announced or node.is_leaving:
        return ""
    if node.is_up:
        return f" To use it again, run `{shell_command('kubectl', 'uncordon', name)}`."
    return f" `{shell_command('provision', 'status', facts.cluster)}` shows what to repair."


def _without_files(group: Group, facts: Facts) -> str:
    """The disk may only be unmounted, so a person decides."""
    what = f"{_sentence(facts.errors[FILES])} Check that its disk is mounted."
    return f"{what} If the files are lost, continue from the replica with `{request_command(group)}`."


def _without_replica(group: Group, facts: Facts, target: str) -> tuple[Reason, str] | None:
    """Return the condition if no node could take over the Pods with current files."""
    error, alone = last_failure(facts), f"Only node {group.node} has the files."
    if not group.replica:
        if target:
            return Reason.FIRST_COPY, f"{alone} Node {target} is receiving a copy.{error}"
        if former := next((node for node in sorted(group.given_up) if not facts.node(node).is_reachable), ""):
            message = f"{alone} The next replica is on node {former} if that returns, and otherwise on a free node."
            return Reason.REPLICA_UNAVAILABLE, message + _repair(facts, former)
        refusals = "".join(f" {_sentence(why)}" for why in facts.refusals.values())
        return Reason.NO_OTHER_NODE, f"{alone} No other node can take a replica.{refusals}"
    successor = f" Node {target} is receiving a new copy.{error}" if target not in ("", group.replica) else ""
    if why := facts.node(group.replica).why_unusable():
        message = f"Node {group.replica}, which has the replica, {why}."
        return Reason.REPLICA_UNAVAILABLE, message + (successor or _repair(facts, group.replica))
    if (why := facts.obstacle(group.replica)) and CANNOT_PULL in why:
        return Reason.IMAGE_MISSING, f"Node {group.replica} has the replica, but {why.rstrip('.')}.{successor}"
    if why:
        message = f"The Pods cannot run on node {group.replica}, which has the replica: {why.rstrip('.')}.{successor}"
        return Reason.POD_CANNOT_MOVE, message
    if facts.complete_until is None or facts.now - facts.complete_until > OUTDATED:
        is_broken = is_source_broken(group, facts)
        advice = f" If the files on node {group.node} are lost, run `{request_command(group)}`." * is_broken
        cause = (
            successor or error or f" {_sentence(facts.refusals.get(group.replica, 'the next copy has not arrived'))}"
        )
        return Reason.REPLICA_OUTDATED, f"The replica on node {group.replica} is out of date.{cause}{advice}"
    return None


def _with_replica(group: Group, facts: Facts) -> tuple[Reason, str]:
    host, replica = facts.node(group.node), facts.node(group.replica)
    has = f"Node {replica.name} has a current replica"
    if bare := next((pod for pod in group.pods if controller_of(pod) is None), None):
        return Reason.POD_CANNOT_MOVE, f"{has}, but Pod {name_of(bare)} has no controller that would start it again."
    if error := facts.errors.get(IMAGES):
        return Reason.IMAGE_MISSING, f"{has}, but {error.rstrip('.')}."
    if host.is_needed_by_api:
        why = f"nothing restarts without the API, which needs node {host.name}"
        return Reason.ON_ONLY_MASTER, f"{has}, but {why}. Use three masters and etcd members, or move the Pods."
    if replica.is_needed_by_api:
        why = f"the API needs that node, so nothing else can confirm the loss of node {host.name}"
        return Reason.REPLICA_ON_ONLY_MASTER, f"{has}, but {why}. Add a node, or use three masters and etcd members."
    if host.is_needed_for_quorum:
        why = f"nothing restarts without the API, which needs node {host.name} while a master or etcd member is down"
        return Reason.ON_ONLY_MASTER, f"{has}, but {why}. Bring that one back, or run the Pods on another node."
    if not is_fenced(group):
        why = f"node {host.name} has not reported that its kubelet and its lease guard enforce the lease"
        return Reason.CANNOT_FENCE, f"{has}, but {why}."
    if facts.peers().running:
        why = f"the claim would wait for node {host.name} while other Pods of its workload run"
        return Reason.WAITS_FOR_PEERS, f"{has}, but {why}. A member that goes back in time can harm a quorum."
    message = f"{has} of the files on node {host.name}."
    terms = (record.term for record in group.records.values())
    if error := next(filter(None, (host.enforced.get(term.name) for term in terms if term)), ""):
        message += f" An outage of the API would pause the Pods, because that node does not confirm them: {error}."
    return Reason.REPLICATED, message
