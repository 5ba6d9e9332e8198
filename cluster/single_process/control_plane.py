"""
Run the API server, controller manager and scheduler in one process, on an embedded store instead of etcd.

The components are the same as on a master and use the API over loopback. There is one of each, so there is no leader
election. They share one watch of Pods, so that each Pod is decoded and cached once.
"""

import asyncio
import base64
import contextlib
import functools
import importlib
import ipaddress
import logging
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import quote

import orjson

from cluster import settings
from cluster.api import versions
from cluster.api.resources import PODS
from cluster.apiserver.flags import options
from cluster.client.informer import Informer
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.machinery.kubeconfig.build import kubeconfig_of
from cluster.machinery.status_errors import ServiceUnavailable, Timeout
from cluster.process.atomic_file import write_atomically
from cluster.process.error_messages import messages_of
from cluster.single_process.definitions import install_definitions, read_definitions
from cluster.single_process.identity import (
    ADMIN,
    CONTROLLER_MANAGER,
    NODES,
    SCHEDULER,
    Identity,
    ensure_front_proxy,
    ensure_identity,
)
from cluster.single_process.mirror import Mirror
from cluster.single_process.readiness import enabled_controllers, until_ready

log = logging.getLogger(__name__)

ISSUER = "https://kubernetes.default.svc.cluster.local"
_CONTEXT = "hanse"
RESTART_SECONDS = 1.0
"""The delay before a failed component is restarted."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    data_dir: Path | None = None
    """If None, objects are kept in memory and keys in a temporary directory, and both are discarded on exit."""
    bind_address: str = "127.0.0.1"
    secure_port: int = settings.APISERVER_PORT
    """0 picks a free port."""
    service_cluster_ip_range: str = settings.SERVICE_CIDR
    kubeconfig_out: Path | None = None
    """None: `kubeconfig` in the data directory."""
    hollow_nodes: int = 0
    """The number of simulated Ready Nodes that Pods can be scheduled on."""
    hollow_job_seconds: float = 1.0
    """How long the Pods of Jobs run on simulated Nodes."""
    controllers: str = "*"
    """As the controller manager's --controllers."""
    scheduler: bool = True
    apiserver_flags: tuple[str, ...] = ()
    """More flags, which override the built-in ones."""
    crds: tuple[Path, ...] = ()
    """Files and directories with CustomResourceDefinitions to install."""
    kubernetes_version: str = versions.DEFAULT
    """It applies to the whole process while the control plane runs."""


@dataclass(frozen=True, slots=True)
class ControlPlane:
    """A running control plane."""

    url: str
    kubeconfig: Path


@contextlib.asynccontextmanager
async def running(wanted: Settings, *, with_parts: bool = False) -> AsyncIterator[ControlPlane]:
    """
    Run the API server for the duration of the block.

    Args:
        with_parts: Also run the other components, and write the kubeconfig only when they are ready.

    Raises:
        OSError: The port is in use, or the data directory is not writable.
        ValueError: A setting or a file in the data directory is invalid.
    """
    with versions.serving(wanted.kubernetes_version):
        enabled = enabled_controllers(wanted.controllers)
    definitions = read_definitions(wanted.crds)
    with contextlib.ExitStack() as stack:
        directory = wanted.data_dir
        if directory is None:
            directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="hanse-")))
            store = "embedded://:memory:"
        else:
            directory = directory.absolute()
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            store = f"embedded://{quote(str(directory / 'store.db'))}"
        network = ipaddress.ip_network(wanted.service_cluster_ip_range.split(",")[0])
        service_address = str(network.network_address + 1)
        address = _reachable(wanted.bind_address)
        identity = ensure_identity(
            directory, addresses=(address,), service_address=service_address, temporary=wanted.data_dir is None
        )
        from cluster.apiserver.app import Apiserver

        flags = _flags(wanted, store, directory, identity, enabled)
        stack.enter_context(versions.serving(flags.emulated_version))
        server = Apiserver(flags)
        try:
            async with server.run(), contextlib.AsyncExitStack() as started:
                host = f"[{address}]" if ":" in address else address
                url = f"https://{host}:{server.port}"
                admin = await started.enter_async_context(_client(url, identity, ADMIN, "hanse-cluster"))
                await install_definitions(admin, definitions)
                if wanted.hollow_nodes:
                    await started.enter_async_context(_registered_nodes(url, identity, wanted.hollow_nodes))
                if with_parts:
                    await started.enter_async_context(_running_parts(url, identity, wanted))
                    await until_ready(admin, enabled)
                kubeconfig = (wanted.kubeconfig_out or directory / "kubeconfig").absolute()
                write_atomically(kubeconfig, _kubeconfig(url, identity))
                yield ControlPlane(url, kubeconfig)
        finally:
            await server.backend.close()


def _reachable(bind_address: str) -> str:
    """The address that goes into the kubeconfig."""
    address = ipaddress.ip_address(bind_address)
    return ("::1" if address.version == 6 else "127.0.0.1") if address.is_unspecified else str(address)


def _flags(
    wanted: Settings, store: str, directory: Path, identity: Identity, controllers: frozenset[str]
) -> options.Options:
    flag_names = {flag.partition("=")[0] for flag in wanted.apiserver_flags}
    implied = ensure_front_proxy(directory)
    if "--authorization-config" not in flag_names:
        implied.append("--authorization-mode=Node,RBAC")
    if "serviceaccount-controller" not in controllers:  # no Pod would be admitted
        implied.append("--disable-admission-plugins=ServiceAccount")
    if wanted.hollow_nodes:
        implied.append("--kubelet-preferred-address-types=InternalDNS,Hostname,InternalIP,ExternalDNS,ExternalIP")
    return options.parse(
        [
            f"--etcd-servers={store}", f"--bind-address={wanted.bind_address}", f"--secure-port={wanted.secure_port}",
            f"--cert-dir={directory / 'pki'}", f"--tls-cert-file={identity.certificate}",
            f"--tls-private-key-file={identity.key}", f"--client-ca-file={identity.ca}",
            f"--token-auth-file={identity.token_file}",
            "--enable-admission-plugins=NodeRestriction", "--enable-bootstrap-token-auth=true",
            f"--service-account-key-file={identity.service_account_public}",
            f"--service-account-signing-key-file={identity.service_account_key}",
            f"--service-account-issuer={ISSUER}", f"--service-cluster-ip-range={wanted.service_cluster_ip_range}",
            f"--emulated-version={wanted.kubernetes_version}", *implied, *wanted.apiserver_flags,
        ]
    )  # fmt: skip


def _kubeconfig(url: str, identity: Identity) -> bytes:
    """Return the kubeconfig as JSON, which is valid YAML and avoids importing a YAML library."""
    authority = base64.b64encode(identity.ca.read_bytes()).decode()
    server = {"server": url, "certificate-authority-data": authority}
    config = kubeconfig_of(_CONTEXT, server, {"token": identity.tokens[ADMIN]})
    return orjson.dumps(config, option=orjson.OPT_INDENT_2 | orjson.OPT_APPEND_NEWLINE)


def _client(url: str, identity: Identity, user: str, agent: str) -> ApiClient:
    return ApiClient(ClientConfig(servers=(url,), ca_file=identity.ca, token=identity.tokens[user]), user_agent=agent)


@contextlib.asynccontextmanager
async def _registered_nodes(url: str, identity: Identity, number: int) -> AsyncIterator[None]:
    """Register the hollow Nodes, and serve their kubelet API for the duration of the block."""
    from cluster.single_process.hollow import kubelet_api
    from cluster.single_process.hollow_nodes import HollowNodes

    async with kubelet_api.serving(identity.certificate, identity.key) as port:
        async with _client(url, identity, NODES, "hollow-nodes") as client:
            await HollowNodes(client, number).register(port)
        yield


@contextlib.asynccontextmanager
async def _running_parts(url: str, identity: Identity, wanted: Settings) -> AsyncIterator[None]:
    """Run the components for the duration of the block. They are imported while the API server is already serving."""
    parts: list[tuple[str, Callable[[], Awaitable[None]]]] = []
    async with contextlib.AsyncExitStack() as stack:

        async def client(user: str, agent: str) -> ApiClient:
            return await stack.enter_async_context(_client(url, identity, user, agent))

        pods = Informer(await client(ADMIN, "hanse-cluster"), PODS, share=True)
        if wanted.controllers or wanted.scheduler or wanted.hollow_nodes:
            parts.append(("pod informer", pods.run))
        if wanted.controllers:
            await asyncio.to_thread(importlib.import_module, "cluster.controller_manager.manager")
            from cluster.api.problems.kinds import MANIFEST
            from cluster.controller_manager.context import ManagerSettings
            from cluster.controller_manager.manager import run_controllers

            managed = ManagerSettings(
                allocate_node_cidrs=True,
                cluster_cidr=settings.POD_CIDR,
                root_ca_file=identity.ca,
                service_account_key_file=identity.service_account_key,
                signing_cert_file=identity.ca,
                signing_key_file=identity.ca_key,
                addons_dir=MANIFEST.parent,
            )
            manager = await client(CONTROLLER_MANAGER, "kube-controller-manager")
            run = functools.partial(run_controllers, manager, managed, wanted=wanted.controllers, own_accounts=True)
            parts.append(("controllers", lambda: run(pods=Mirror(pods))))
        if wanted.scheduler:
            await asyncio.to_thread(importlib.import_module, "cluster.scheduler.scheduler")
            from cluster.scheduler.scheduler import Scheduler
            from cluster.scheduler.watches import is_unfinished

            scheduler = await client(SCHEDULER, "kube-scheduler")
            parts.append(("scheduler", lambda: Scheduler(scheduler, pods=Mirror(pods, is_unfinished)).run()))
        if wanted.hollow_nodes:
            from cluster.single_process.hollow_nodes import HollowNodes

            nodes = await client(NODES, "hollow-nodes")
            hollow = functools.partial(HollowNodes, nodes, wanted.hollow_nodes, wanted.hollow_job_seconds)
            parts.append(("hollow nodes", lambda: hollow(Mirror(pods)).run()))
        tasks = [asyncio.create_task(keep_running(name, part), name=name) for name, part in parts]
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)


async def keep_running(name: str, part: Callable[[], Awaitable[None]]) -> None:
    """Run a component until cancelled. Restart it on failure, as systemd would, without affecting the others."""
    while True:
        # In its own task, because a task group that fails while it is cancelled raises its error instead.
        task = asyncio.ensure_future(part())
        try:
            await asyncio.wait([task])
        finally:
            task.cancel()
            await asyncio.wait([task])
            if not task.cancelled() and (error := task.exception()) is not None:
                _log_failure(name, error)
        await asyncio.sleep(RESTART_SECONDS)


def _log_failure(name: str, error: BaseException) -> None:
    """Log a traceback unless the API server only answered too slowly, as it does on a very busy machine."""
    _, unexpected = BaseExceptionGroup(name, [error]).split((ServiceUnavailable, Timeout))
    if unexpected is None:
        log.warning("restarting the %s: %s", name, messages_of(error)[0])
    else:
        log.error("%s failed", name, exc_info=error)
