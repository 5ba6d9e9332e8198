"""`provision verify --cis`: inspect the hosts and the API, and check the CIS items. Changes nothing."""

import asyncio
import inspect
import json

from cluster.api import resources
from cluster.machinery.status_errors import ApiError
from inventory.model import HostSpec, Role
from provisioner.actions.admin_client import admin_client
from provisioner.actions.cis import collect_host, items
from provisioner.actions.cis.evidence import Host, Logins, parse_host
from provisioner.errors import ProvisionError
from provisioner.phases.connect import connect_hosts
from provisioner.run import Run

_SERVICES = {
    Role.ETCD: (items.ETCD,),
    Role.CONTROL_PLANE: (items.API, items.MANAGER, items.SCHEDULER),
    Role.NODE: (items.KUBELET, items.PROXY),
}
_OWN_SUBJECTS = ("system:", "hanse:", "kubeadm:", "kube-apiserver-kubelet-client")


async def check_cis(run: Run) -> list[items.Result]:
    """Return the result of every item. Raises ProvisionError if a host or the API cannot be inspected."""
    await connect_hosts(run, run.spec.hosts, booting=False)
    logins = await _logins(run)
    return items.evaluate(await asyncio.gather(*(_host(run, host, logins) for host in run.spec.hosts)))


async def _host(run: Run, host: HostSpec, logins: Logins) -> Host:
    result = await run.transport(host).run(["python3", "-I", "-"], stdin=inspect.getsource(collect_host).encode())
    next_step = f"Check the cluster with `provision status {run.spec.name}`, then run the command again."
    result.checked("cannot inspect the host", next_step, host.name)
    expected = frozenset(service for role, services in _SERVICES.items() if host.has(role) for service in services)
    if not host.runs_kube_proxy:
        expected -= {items.PROXY}
    return parse_host(host.name, expected, json.loads(result.stdout), logins)


async def _logins(run: Run) -> Logins:
    if not (run.home.path / "admin.conf").exists():
        raise ProvisionError(
            f"cluster {run.spec.name} cannot be verified",
            why="it has no kubeconfig yet",
            next_step=f"Run `provision cluster {run.spec.name}` first.",
        )
    try:
        async with admin_client(run) as client:
            bindings = [
                binding
                for plural in ("rolebindings", "clusterrolebindings")
                for binding in (await client.list(resources.named(f"{plural}.rbac.authorization.k8s.io")))["items"]
            ]
            tokens = await client.list(resources.SECRETS, field_selector="type=kubernetes.io/service-account-token")
            bootstrap = await client.list(resources.SECRETS, field_selector="type=bootstrap.kubernetes.io/token")
    except ApiError as error:
        raise ProvisionError(
            "cannot read role bindings and tokens from the API",
            why=str(error),
            next_step=f"Check the cluster with `provision status {run.spec.name}`, then run the command again.",
        ) from error
    subjects = (subject for binding in bindings for subject in binding.get("subjects") or ())
    users = {subject["name"] for subject in subjects if subject["kind"] != "ServiceAccount"}
    return Logins(
        bound_users=sorted(name for name in users if not name.startswith(_OWN_SUBJECTS)),
        token_secrets=["{namespace}/{name}".format_map(secret["metadata"]) for secret in tokens["items"]],
        bootstrap_tokens=[
            secret["metadata"]["name"]
            for secret in bootstrap["items"]
            if "usage-bootstrap-authentication" in (data := secret.get("data") or {}) and "expiration" not in data
        ],
    )
