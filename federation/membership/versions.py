"""
Finds the versions of Hanse that members and agents run, and says which of them must be upgraded.

The Cluster's status has both versions, and `upgrade_problem` is the one check of them.
"""

from collections.abc import Collection, Iterable

import orjson

from cluster.api.resources import NODES
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.applications.selection import list_all
from cluster.data.distribution import is_upstream_version, read_version
from cluster.data.kinds import DEFINITIONS, RESTORES
from cluster.machinery.objects import Object, annotations_of, name_of
from cluster.problems import Problem
from cluster.version import NODE_ANNOTATION, PREVIOUS, VERSION_FIELD, is_too_old, version_numbers
from federation.api.resources import PLACEMENTS
from federation.membership.agents import is_pull, version_in

MEMBER, AGENT = "hanseVersion", "agentVersion"
"""The fields of Cluster.status. Another distribution lacks the first, and a push-mode member the second."""
OUTDATED = "OutdatedMember"
OLDER = "<=0.5.0"
"""The version of a program that is older than the previous release, and does not say more."""


def _unreported_version(known: Collection[str]) -> str:
    """
    Return the version of a program that reports none, from the names that it knows.

    Each of these is new in 0.6.0: a kind of a federation, a field of a member's VolumeRestores, and a field that an
    agent writes to its Cluster's status.
    """
    return OLDER if {"ProtectedApplication", "defaultAccount", "caBundle"}.isdisjoint(known) else PREVIOUS


async def _restore_fields(member: ApiClient) -> Collection[str]:
    if (definition := await get_or_none(member, DEFINITIONS, RESTORES.qualified)) is None:
        return ()
    return list(definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"])


async def federation_version(federation: ApiClient) -> str:
    """Return the version of a federation's control plane. Raises ApiError."""
    if reported := (await read_version(federation)).get(VERSION_FIELD):
        return str(reported)
    served = orjson.loads(await federation.request("GET", f"/apis/{PLACEMENTS.api_version}"))
    return _unreported_version([resource["kind"] for resource in served["resources"]])


def node_version(node: Object) -> str:
    """Return the version that a Node reports, or an empty string."""
    return annotations_of(node).get(NODE_ANNOTATION, "")[:32]


async def oldest_version(member: ApiClient, page: Object, nodes: Iterable[str], cluster: Object) -> str:
    """
    Return the oldest version of a member's control plane and nodes, or "" for another distribution. Raises ApiError.

    `page` is its /version. A node that reports none has not been upgraded yet, so it runs what the member ran before.
    """
    if is_upstream_version(page):
        return ""
    if not (reported := page.get(VERSION_FIELD)):
        return _unreported_version(await _restore_fields(member))
    before = OLDER if (cluster.get("status") or {}).get(MEMBER) == OLDER else PREVIOUS
    return min((str(reported), *(version or before for version in nodes)), key=version_numbers)


async def member_version(member: ApiClient, cluster: Object) -> str:
    """Read the version of a member, as `oldest_version` returns it. Raises ApiError."""
    page, nodes = await read_version(member), await list_all(member, NODES)
    return await oldest_version(member, page, map(node_version, nodes), cluster)


def agent_version(cluster: Object, heartbeat: Object | None) -> str:
    """Return the version of a pull-mode member's agent, or an empty string before its first report."""
    status = cluster.get("status") or {}
    if heartbeat is None or not is_pull(cluster):
        return ""
    return version_in(heartbeat) or (_unreported_version(status) if "apis" in status else "")


def upgrade_problem(cluster: Object) -> Problem | None:
    """Return why the member or its agent is too old for this federation, with the command that upgrades it."""
    name, status = name_of(cluster), cluster.get("status") or {}
    if (version := status.get(MEMBER)) and is_too_old(version):
        why = f"cluster {name} runs a release of Hanse before {PREVIOUS}, and must be upgraded first"
        return Problem(OUTDATED, why, f"provision upgrade {name}")
    if (version := status.get(AGENT)) and is_pull(cluster) and is_too_old(version):
        why = f"the agent of {name} runs a release of Hanse before {PREVIOUS}, and must be upgraded and restarted first"
        return Problem(OUTDATED, why, f"federate join {name} --pull --kubeconfig FILE")
    return None


def why_outdated(cluster: Object) -> str:
    """Return the `upgrade_problem` as one sentence with its command, or an empty string."""
    problem = upgrade_problem(cluster)
    return f"{problem.message}; run `{problem.command}`" if problem else ""
