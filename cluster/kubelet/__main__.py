"""`python -m cluster.kubelet`: runs the kubelet. Flag names match upstream."""

import argparse
import asyncio
import contextlib
import logging
import os
import signal
import socket
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from cluster import settings as house
from cluster.api import versions
from cluster.kubelet.configuration import (
    KubeletSettings,
    SettingsError,
    checked_sysctls,
    load_configuration,
    parse_labels,
    parse_taints,
    seconds,
)
from cluster.kubelet.images.credential_provider_config import load_providers
from cluster.process.flag_values import boolean, explained, port
from cluster.process.logging_setup import log_to_stderr

log = logging.getLogger(__name__)

_IGNORED_FLAGS = {
    "--runtime-cgroups": "", "--kubelet-cgroups": "", "--cloud-provider": "", "--bootstrap-kubeconfig": "",
    "--volume-plugin-dir": "", "--cert-dir": "",
}  # fmt: skip
"""Upstream flags that appear in unit files and are accepted but ignored."""


def parser() -> argparse.ArgumentParser:
    p = argparse.ArgumentParser(prog="kubelet", description="Run the pods that are bound to this node.")
    versions.add_flag(p)
    text = p.add_argument
    text("--kubeconfig", default="", help="apiserver and credentials; without it only static pods run")
    text("--config", default="", help="KubeletConfiguration file; flags override it")
    text("--config-dir", default="", help="directory of *.conf drop-in files that override --config")
    text("--hostname-override", dest="node_name", help="name of the Node; defaults to the hostname")
    text("--node-ip", dest="node_ips", help="IP of the Node, or two separated by a comma")
    text("--node-labels", help="labels for the Node: key=value,…")
    text("--register-with-taints", dest="taints", help="taints for a new Node: key=value:Effect,…")
    text("--register-node", dest="register_node", type=boolean, nargs="?", const=True)
    text("--provider-id", dest="provider_id")
    text("--container-runtime-endpoint", dest="runtime_endpoint", help=f"default unix://{house.CONTAINERD_SOCKET}")
    text("--root-dir", dest="root_dir", help=f"volumes and state, default {house.KUBELET_DIR}")
    text(
        "--local-volumes-dir",
        dest="local_volumes_dir",
        help=f"volumes of the StorageClass local, default {house.LOCAL_VOLUMES_DIR}",
    )
    text("--pod-logs-dir", dest="log_dir", help=f"container logs, default {house.POD_LOG_DIR}")
    text("--pod-infra-container-image", dest="infra_image", help="sandbox image, never pruned")
    text("--release-images-unit", dest="release_images_unit", help="systemd unit that restores the release's images")
    text("--cluster-dns", dest="cluster_dns", help="comma-separated cluster DNS addresses")
    text("--cluster-domain", dest="cluster_domain")
    text("--resolv-conf", dest="resolv_conf")
    text("--tls-cert-file", dest="tls_cert_file")
    text("--tls-private-key-file", dest="tls_key_file")
    text("--client-ca-file", dest="client_ca_file")
    text("--rotate-certificates", dest="rotate_certificates", type=boolean, nargs="?", const=True)
    text("--rotate-server-certificates", dest="rotate_server_certificate", type=boolean, nargs="?", const=True)
    text("--address", dest="address")
    text("--port", dest="port", type=port, help="HTTPS: logs, exec, metrics; 0 disables it")
    text("--healthz-bind-address", dest="healthz_address")
    text("--healthz-port", dest="healthz_port", type=port, help="HTTP on loopback; 0 disables it")
    text("--anonymous-auth", dest="anonymous_auth", type=boolean, nargs="?", const=True)
    text("--authorization-mode", dest="authorization_mode", choices=("Webhook", "AlwaysAllow"))
    text("--max-pods", dest="max_pods", type=int)
    text("--allowed-unsafe-sysctls", dest="allowed_unsafe_sysctls", help="comma-separated names or patterns*")
    text("--pod-manifest-path", dest="pod_manifest_path", help="directory of static pods")
    text("--pod-cidr", dest="pod_cidr")
    text(
        "--pod-starts-socket",
        dest="pod_starts_socket",
        default=os.environ.get(house.POD_STARTS_VARIABLE),
        help=f"kube-proxy socket to notify of new Pod IPs; default ${house.POD_STARTS_VARIABLE}",
    )
    text("--cgroup-driver", dest="cgroup_driver", choices=("cgroupfs", "systemd"))
    text("--cgroup-root", dest="cgroup_root")
    text("--image-credential-provider-config", dest="credential_provider_config", help="CredentialProviderConfig file")
    text("--image-credential-provider-bin-dir", dest="credential_provider_bin_dir", help="plugin directory")
    text("--system-reserved", dest="system_reserved", help="cpu=200m,memory=150Mi")
    text("--kube-reserved", dest="kube_reserved")
    text("--eviction-memory", dest="eviction_memory", help="memory.available below this is MemoryPressure")
    text("--eviction-disk", dest="eviction_disk", help="nodefs.available below this is DiskPressure")
    text("--node-status-update-frequency", dest="status_interval", type=explained(seconds, SettingsError))
    text(
        "--sync-frequency",
        dest="volume_interval",
        type=explained(seconds, SettingsError),
        help="how often mounted files are refreshed",
    )
    text("-v", "--v", dest="verbosity", type=int, default=0)
    for ignored in _IGNORED_FLAGS:
        text(ignored, dest="ignored", help=argparse.SUPPRESS)
    return p


def build_settings(options: argparse.Namespace) -> KubeletSettings:
    """Merge flags, configuration file and defaults, in that order of precedence. Raises SettingsError."""
    from_file: dict[str, Any] = load_configuration(options.config, options.config_dir)
    skipped = ("config", "config_dir", "verbosity", "ignored", "node_labels", "emulated_version")
    from_file |= {k: v for k, v in vars(options).items() if v is not None and k not in skipped}
    if options.node_labels:
        from_file["node_labels"] = parse_labels(options.node_labels)
    for name in ("system_reserved", "kube_reserved"):
        if isinstance(from_file.get(name), str):
            from_file[name] = parse_labels(from_file[name])
    if isinstance(from_file.get("taints"), str):
        from_file["taints"] = parse_taints(from_file["taints"])
    for name in ("node_ips", "cluster_dns", "allowed_unsafe_sysctls"):
        if isinstance(from_file.get(name), str):
            from_file[name] = tuple(part.strip() for part in from_file[name].split(",") if part.strip())
    from_file["allowed_unsafe_sysctls"] = checked_sysctls(from_file.get("allowed_unsafe_sysctls") or ())
    from_file.setdefault("node_name", socket.gethostname().lower())
    if not from_file["runtime_endpoint"].startswith("unix://") if "runtime_endpoint" in from_file else False:
        raise SettingsError(f"--container-runtime-endpoint {from_file['runtime_endpoint']!r} is not unix:///path")
    settings = KubeletSettings(**from_file)
    load_providers(settings.credential_provider_config, settings.credential_provider_bin_dir)  # validate early
    return settings


async def serve(settings: KubeletSettings) -> None:
    """Run until SIGTERM or SIGINT; containers are left running, unless the machine goes down."""
    from cluster.api.storage.local_volumes import Role
    from cluster.client.rest import ApiClient
    from cluster.kubelet.kubelet import Kubelet
    from cluster.kubelet.node.certificates import finish_renewals
    from cluster.kubelet.node.fencing import SENDING_SECONDS, announce_shutdown, hand_over_volumes
    from cluster.kubelet.runtime.cri import CriRuntime
    from cluster.kubelet.server.app import serving
    from cluster.kubelet.volumes.survey import has_role
    from cluster.process.stopping import enforce_shutdown
    from cluster.process.systemd import machine_is_stopping, notify, notify_ready, notify_stopping

    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    # Threads are created on demand. With enough for every pod, one pod's slow file operation delays no other pod.
    loop.set_default_executor(ThreadPoolExecutor(2 * settings.max_pods + 32))
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    async with contextlib.AsyncExitStack() as stack:
        client = None
        await asyncio.to_thread(finish_renewals, settings)
        if settings.kubeconfig:
            client = await stack.enter_async_context(
                ApiClient.from_kubeconfig(settings.kubeconfig, user_agent="kubelet")
            )
        runtime = await stack.enter_async_context(CriRuntime(settings.runtime_endpoint))
        kubelet = Kubelet(settings, runtime, client)
        await stack.enter_async_context(serving(kubelet))
        running = asyncio.create_task(kubelet.run(), name="kubelet")
        stopping = asyncio.create_task(stop.wait())
        notify_ready()
        try:
            await asyncio.wait({running, stopping}, return_when=asyncio.FIRST_COMPLETED)
            notify_stopping()
            if running.done():
                running.result()
            elif await machine_is_stopping():
                notify(f"EXTEND_TIMEOUT_USEC={(kubelet.shutdown.seconds + 45 + SENDING_SECONDS) * 1e6:.0f}")
                if client is not None:
                    await announce_shutdown(client, settings.node_name, kubelet.machine.boot_id)
                if kubelet.shutdown.seconds:
                    await kubelet.end_pods()
                if kubelet.shutdown.seconds and client is not None:
                    is_closed = partial(has_role, kubelet.local_volumes.btrfs.store, Role.CLOSED)
                    await hand_over_volumes(client, settings.node_name, is_closed)
        finally:
            running.cancel()
            stopping.cancel()
            if waiting := asyncio.current_task():
                enforce_shutdown(waiting)
            await asyncio.gather(running, stopping, return_exceptions=True)


def main() -> int:
    options = parser().parse_args()
    versions.serve(options.emulated_version)
    level = logging.DEBUG if options.verbosity >= 4 else logging.INFO
    log_to_stderr(level, "%(asctime)s %(levelname).1s %(name)s: %(message)s")
    try:
        settings = build_settings(options)
    except SettingsError as error:
        log.error("%s", error)
        return 2
    import uvloop

    try:
        uvloop.run(serve(settings))
    except SettingsError as error:
        log.error("%s", error)
        return 2
    return 0


if __name__ == "__main__":
    sys.exit(main())
