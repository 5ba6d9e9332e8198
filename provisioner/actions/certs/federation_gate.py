"""Keep a stage of the CA rotation from separating a federation and its members."""

from pathlib import Path

from cluster.api.resources import LEASES, NAMESPACES, Resource
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.leases.federation_trust import FEDERATION_ID, NAMESPACE, Trust, trust_in
from cluster.machinery.objects import annotations_of, name_of
from cluster.machinery.status_errors import ApiError
from cluster.pki.pinning import pins_of
from cluster.pki.service_account_key import PUBLIC_FILE, key_ids
from provisioner.actions.admin_client import admin_client
from provisioner.actions.publish_servers import publish_servers
from provisioner.errors import ProvisionError
from provisioner.operation_record import Stage
from provisioner.phases.ca_generations import content_at_stage, generation, signs_new
from provisioner.polling import still_pending
from provisioner.run import Run

TIMEOUT = 120.0
"""
Seconds to wait.

A federation looks every 30 seconds, and one in pull mode needs two looks. An agent looks every minute.
"""
JOIN_AGAIN = "run `federate join` for this cluster again, with its new kubeconfig"
_CLUSTERS = Resource("federation", "v1beta1", "clusters", "Cluster", namespaced=False)


def affects_federation(now: Stage, stage: Stage, *, back: bool, is_own: bool) -> bool:
    """
    Return whether the step changes the CA that signs, or rejects credentials. Pure.

    A federation has a token of each member. In its own rotation (`is_own`), the agents have certificates.
    """
    rejects = Stage.DROP if is_own else Stage.RETIRE
    return now is not stage and stage in ((Stage.TRUST, Stage.START) if back else (Stage.SIGN, rejects))


def why_locked_out(trust: Trust | None, pki: Path, stage: Stage, agent_of: str = "") -> str:
    """Return why the stage would end the access of the federation or of a member's agent, or an empty string."""
    client = f"the agent of {agent_of}" if agent_of else "the federation"
    age = "new" if signs_new(stage) else "old"
    if trust is None:  # a client that follows no rotation still has the old CA
        return f"{client} has never reported which CAs it trusts" if age == "new" else ""
    if trust.authorities is not None and set(trust.authorities).isdisjoint(pins_of(generation(pki, age, "ca.crt"))):
        return f"{client} has not learned the {age} CA"
    if agent_of:
        is_accepted = trust.token_key in pins_of(content_at_stage(pki, "ca.crt", stage))
        return "" if is_accepted else f"{client} has no certificate from the {age} CA"
    if trust.token_key and trust.token_key not in key_ids(content_at_stage(pki, PUBLIC_FILE, stage)):
        return f"{client} has no token that the {age} key has signed"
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


async def pending_agents(federation: ApiClient, pki: Path, stage: Stage) -> str:
    """Return which agent a stage of a federation's own rotation waits for, or an empty string. See `pending`."""
    try:
        for cluster in (await federation.list(_CLUSTERS))["items"]:
            if cluster["spec"].get("syncMode") == "Pull":
                heartbeat = await get_or_none(federation, LEASES, f"cluster-{name_of(cluster)}", NAMESPACE)
                trust = trust_in(heartbeat) if heartbeat else None
                if why := why_locked_out(trust, pki, stage, name_of(cluster)):
                    return why
    except ApiError as error:
        return f"cannot check the federation's agents: {error}" if signs_new(stage) else ""
    return ""


async def inform_agents(run: Run) -> None:
    """Publish the CAs of the present stage. Raises ProvisionError."""
    try:
        await publish_servers(run)
    except ApiError as error:
        raise ProvisionError(
            "cannot publish the CAs for the agents", why=str(error), next_step="Run the same command again."
        ) from error


async def wait_for_agents(run: Run, stage: Stage) -> None:
    """Raises ProvisionError."""
    if signs_new(stage):  # `federate join --pull` may have published the CAs of an old kubeconfig
        await inform_agents(run)
    async with admin_client(run) as client:
        why = await still_pending(lambda: pending_agents(client, run.home.pki, stage), TIMEOUT, again=1.0)
    if why:
        raise ProvisionError(
            f"stage {stage} would lock an agent out of the federation, so it has not begun",
            why=why,
            next_step="Check with `federate status` that the member is Ready, and run the same command again. If its "
            "agent is Hanse 0.5.0 or older, upgrade it first. To continue without it, suspend its failover with a "
            "ClusterRemedy, add --allow-lockout, and run `federate join --pull` for it after stage drop.",
        )
