"""containerd's configuration for registries, the proxy, runtimes and CNI plugins. Pure."""

import re
from collections.abc import Mapping
from urllib.parse import urlsplit

from inventory.model import ClusterSpec, HostSpec, PodNetwork
from inventory.settings.host_file import HEADER, STORED, HostFile, stored_name
from inventory.settings.proxy import environment_file, variables
from inventory.settings.quoting import toml_string
from inventory.settings_model import Registry

REGISTRY_LOGINS = f"{STORED}/registry-logins.toml"
"""The stored file that `login_tables` fills. It is appended to config.toml."""
PROXY_ENVIRONMENT = "/etc/containerd/proxy.env"

_CERTS = "/etc/containerd/certs.d"
_CRI = 'plugins."io.containerd.grpc.v1.cri"'
_OWN_PLUGINS, _OTHER_PLUGINS = "/opt/hanse/current/cni/bin", "/opt/cni/bin"
_DOCKER_HUB = {"docker.io": "registry-1.docker.io"}


def searches_several_plugin_directories(containerd_version: str) -> bool:
    """Return whether containerd has the option `bin_dirs`, which was added in 2.1."""
    return tuple(map(int, re.findall(r"\d+", containerd_version)[:2])) >= (2, 1)


def plugin_directories(spec: ClusterSpec, containerd_version: str) -> str:
    """Return the line of config.toml that locates CNI plugins. The owner of the Pod network takes precedence."""
    directories = [_OWN_PLUGINS, _OTHER_PLUGINS]
    if spec.network.pod_network is PodNetwork.NONE:
        directories.reverse()
    if not searches_several_plugin_directories(containerd_version):
        return f"bin_dir = {toml_string(directories[0])}"
    return f"bin_dirs = [{', '.join(map(toml_string, directories))}]"


def runtime_tables(host: HostSpec, cgroup_driver: str) -> str:
    lines = []
    for name, runtime in host.settings.runtimes.items():
        table = f"{_CRI}.containerd.runtimes.{toml_string(name)}"
        lines += ["", f"[{table}]", f"  runtime_type = {toml_string(runtime.type)}"]
        if runtime.binary:
            lines += ["", f"[{table}.options]", f"  BinaryName = {toml_string(runtime.binary)}"]
            lines += ["  SystemdCgroup = true"] if cgroup_driver == "systemd" else []
    return "".join(f"{line}\n" for line in lines)


def login_tables(logins: Mapping[str, tuple[str, str]]) -> str:
    """Return the tables of config.toml for registry -> (user, password)."""
    return "".join(
        f"\n[{_CRI}.registry.configs.{toml_string(_DOCKER_HUB.get(host, host))}.auth]\n"
        f"  username = {toml_string(user)}\n  password = {toml_string(password)}\n"
        for host, (user, password) in logins.items()
    )


def registry_directories(spec: ClusterSpec) -> list[str]:
    hosts = [f"{_CERTS}/{host}" for host in spec.settings.registries]
    return [_CERTS, *hosts] if hosts else []


def registry_files(spec: ClusterSpec) -> list[HostFile]:
    """containerd reads these files for every pull, so a change needs no restart."""
    registries, files = spec.settings.registries, []
    for host, registry in registries.items():
        files.append(HostFile(f"{_CERTS}/{host}/hosts.toml", _hosts_toml(host, registries)))
        if registry.ca:
            files.append(HostFile(f"{_CERTS}/{host}/ca.crt", source=stored_name(registry.ca)))
    return files


def _hosts_toml(host: str, registries: Mapping[str, Registry]) -> str:
    """containerd tries the `host` tables in order, and `server` last."""
    registry, endpoint = registries[host], _DOCKER_HUB.get(host, host)
    lines = [f"server = {toml_string(f'http://{endpoint}' if registry.insecure else f'https://{endpoint}')}"]
    lines += _trust(host, registries)
    for url in registry.mirrors:
        mirror = urlsplit(url)
        lines += ["", f"[host.{toml_string(url)}]", 'capabilities = ["pull", "resolve"]']
        lines += _trust(mirror.netloc, registries)
        lines += ["override_path = true"] if mirror.path.startswith("/v2/") else []
    if registry.insecure and f"https://{endpoint}" not in registry.mirrors:
        lines += ["", f"[host.{toml_string(f'https://{endpoint}')}]", *_trust(host, registries)]
    elif not registry.mirrors:
        lines += ["", "[host]"]  # containerd 1.6 rejects a file without this table
    return HEADER + "".join(f"{line}\n" for line in lines)


def _trust(host: str, registries: Mapping[str, Registry]) -> list[str]:
    registry = registries.get(host, Registry())
    lines = [f"ca = {toml_string(f'{_CERTS}/{host}/ca.crt')}"] if registry.ca else []
    return [*lines, "skip_verify = true"] if registry.insecure else lines


def proxy_files(spec: ClusterSpec) -> list[HostFile]:
    if (proxy := spec.settings.pull_proxy) is None:
        return []
    return [environment_file(PROXY_ENVIRONMENT, variables(spec, proxy.url, proxy.no_proxy))]
