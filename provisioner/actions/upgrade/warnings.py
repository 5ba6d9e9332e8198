"""The upgrade notes that a program can check. They are printed before an upgrade, and by its dry run."""

import asyncio

from cluster.acme.requests import certificates_over_limits
from cluster.api import resources
from cluster.api.gateway_api.kinds import GATEWAYS
from cluster.client.rest import ApiClient
from cluster.data.applications.selection import list_all, list_if_served
from cluster.data.backups.schedules import backups_over_limits
from cluster.data.kinds import RESTORES, SCHEDULES, SESSION
from cluster.machinery.objects import key_of
from cluster.machinery.status_errors import ApiError
from cluster.wording import printable
from provisioner.actions.admin_client import admin_client
from provisioner.actions.certs.schedule import is_scheduled
from provisioner.bundle.model import Bundle
from provisioner.bundle.templates import lacks_templates
from provisioner.bundle.versions import minor_of
from provisioner.phases.member_addresses import compare_with_hosts, repair_advice
from provisioner.releases import read_release_state
from provisioner.run import Run
from provisioner.state import CLUSTER
from provisioner.upgrades.steps import conversions_from
from provisioner.upgrades.version_check import known_version

TIMEOUT = 30.0  # seconds
_WORKLOADS = ("DaemonSet", "Job", "ReplicaSet", "ReplicationController", "StatefulSet")


async def upgrade_warnings(run: Run, bundle: Bundle) -> list[str]:
    """Requires the hosts' facts. An upgrade may be what repairs the API, so it does not have to respond."""
    home, state = run.home, read_release_state(run.home)
    warnings = [repair_advice(run, mismatch) for mismatch in (await compare_with_hosts(run)).mismatches]
    if home.kind != CLUSTER or state is None:
        return warnings
    old, new = state.current.versions.containerd, bundle.versions.containerd
    if old and new and minor_of(old)[0] < minor_of(new)[0] and not lacks_templates(known_version(run)):
        warnings.append(
            f"this upgrade cannot be rolled back once it has finished, because containerd {old} cannot reattach to "
            f"the containers of {new}. To test it first, add --pause-after canary"
        )
    if old and new and minor_of(new) < minor_of(old):
        warnings.append(f"release {bundle.digest} takes containerd back from {old} to {new}, without its later fixes")
    if not run.spec.renews_all_certificates and not is_scheduled(home):
        warnings.append(
            "the cluster stops when the certificates of etcd expire, and this machine has no timer that renews them. "
            f"Set `certificate_renewal: cluster`, or run `{home.command('certs rotate')} --timer install`"
        )
    if lacks_templates(version := known_version(run)):
        warnings.append(f"this upgrade cannot be rolled back, because Hanse {version} cannot be installed again")
    try:
        async with asyncio.timeout(TIMEOUT), admin_client(run) as client:
            warnings += await object_warnings(client, version)
    except (ApiError, OSError) as error:
        warnings.append(f"the cluster's objects are not checked: {str(error) or 'the API does not respond'}")
    return warnings


async def object_warnings(client: ApiClient, version: str) -> list[str]:
    """Name the objects that the new release treats differently than this version. Raises ApiError."""
    ingresses = await list_if_served(client, resources.named("ingresses.networking.k8s.io"))
    labelled = await list_all(client, resources.PODS, selector=SESSION)
    warnings = [
        *(
            f"Pod {key_of(pod)} cannot be replaced by its controller, because the label {SESSION} is now reserved"
            for pod in labelled
            if any(owner["kind"] in _WORKLOADS for owner in pod["metadata"].get("ownerReferences") or ())
        ),
        *backups_over_limits(await list_if_served(client, SCHEDULES), await list_if_served(client, RESTORES)),
        *certificates_over_limits([*ingresses, *await list_if_served(client, GATEWAYS)]),
    ]
    for conversion in conversions_from(version):
        warnings += await conversion.object_warnings(client)
    return list(map(printable, warnings))
