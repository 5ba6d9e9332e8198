"""Keep a stage of the CA rotation from separating a federation and its members. Read-only."""

from pathlib import Path

from cluster.api.resources import NAMESPACES, Resource
from cluster.client.rest import ApiClient, get_or_none
from cluster.fencing.federation_trust import FEDERATION_ID, NAMESPACE, Trust, trust_in
from cluster.machinery.objects import annotations_of, name_of
from cluster.machinery.status_errors import ApiError
from cluster.pki.pinning import pins_of
from cluster.pki.service_account_key import PUBLIC_FILE, key_ids
from provisioner.actions.admin_client import admin_client
from provisioner.errors import ProvisionError
from provisioner.operation_record import Stage
from provisioner.phases.ca_generations import content_at_stage, generation, signs_new
from provisioner.polling import still_pending
from provisioner.run import Run

TIMEOUT = 120.0
"""Seconds to wait. A federation looks every 30 seconds, and one in pull mode needs two looks."""
JOIN_AGAIN = "run `federate join` for this cluster again, with its new kubeconfig"
_CLUSTERS = Resource("federation", "v1beta1", "clusters", "Cluster", namespaced=False)


def affects_federation(now: Stage, stage: Stage, *, back: bool) -> bool:
    """Return whether the step changes the CA that signs, or rejects the tokens of a key. Pure."""
    return now is not stage and stage in ((Stage.TRUST, Stage.START) if back else (Stage.SIGN, Stage.RETIRE))


def why_locked_out(trust: Trust | None, pki: Path, stage: Stage) -> str:
    """Return why the stage would end the federation's access, or an empty string."""
    age = "new" if signs_new(stage) else "old"
    if trust is None:  # a federation that follows no rotation still has the old CA
        return "the federation has never reported which CAs it trusts" if age == "new" else ""
    if trust.authorities is not None and set(trust.authorities).isdisjoint(pins_of(generation(pki, age, "ca.crt"))):
        return f"the federation has not learned the {age} CA"
    if trust.token_key and trust.token_key not in key_ids(content_at_stage(pki, PUBLIC_FILE, stage)):
        return f"the federation has no token that the {age} key has signed"
    return ""


async def pending(client: ApiClient, pki: Path, stage: Stage) -> str:
    """
    Return what the stage waits for, or an empty string, also if the cluster has no federation.

    A rollback does not wait for an API that is down, because it may be what repairs it.
    """
    try:
        namespace = await get_or_none(client, NAMESPACES, NAMESPACE)
    except ApiError as error:
        return f"cannot check whether the cluster has a federation: {error}" if signs_new(stage) else ""
    if namespace is None or FEDERATION_ID not in annotations_of(namespace):
        return ""
    return why_locked_out(trust_in(namespace), pki, stage)


async def wait_for_federation(run: Run, stage: Stage) -> None:
    """Raises ProvisionError."""
    async with admin_client(run) as client:
        why = await still_pending(lambda: pending(client, run.home.pki, stage), TIMEOUT, again=1.0)
    if why:
        raise ProvisionError(
            f"stage {stage} would lock the cluster's federation out, so it has not begun",
            why=why,
            next_step="Check with `federate status` that the federation runs and reaches this cluster, and run the "
            "same command again. If the federation or its agent is Hanse 0.5.0 or older, upgrade it first. To "
            f"continue without the federation, add --allow-lockout, and then {JOIN_AGAIN}.",
        )


async def pull_members(federation: ApiClient) -> list[str]:
    """Raises ApiError."""
    clusters = (await federation.list(_CLUSTERS))["items"]
    return [name_of(cluster) for cluster in clusters if cluster["spec"].get("syncMode") == "Pull"]


async def require_no_agents(run: Run) -> None:
    """Raise ProvisionError if a federation has agents, which do not learn its new CA."""
    try:
        async with admin_client(run) as client:
            names = await pull_members(client)
    except ApiError as error:
        raise ProvisionError(
            "cannot list the federation's members", why=str(error), next_step="Run the same command again."
        ) from error
    if names:
        raise ProvisionError(
            "stage sign would lock the federation's agents out, so it has not begun",
            why=f"the agents of {', '.join(names)} trust only the old CA, so these members would be Unreachable",
            next_step="Suspend their failover with a ClusterRemedy, and run the command again with --allow-lockout. "
            "After stage drop, run `federate join --pull` for each of them again.",
        )
