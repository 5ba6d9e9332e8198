"""The environment variables with which services use the inventory's proxies. Pure."""

import re
from collections.abc import Mapping

from inventory.model import ClusterSpec
from inventory.settings.host_file import HEADER, HostFile
from inventory.settings.quoting import toml_string
from inventory.settings_model import Proxy

ENVIRONMENT = "/etc/kubernetes/proxy.env"
"""Both systemd and shells read it."""
_UNITS = (
    "etcd-offsite",
    "federation-apiserver",
    "federation-controller-manager",
    "hanse-prometheus",
    "kube-apiserver",
    "kube-controller-manager",
    "kubelet",
    "lease-guard",
    "log-shipper",
)
"""The services that connect to the outside. Their connections inside the cluster ignore the variables."""
_METADATA_SERVICE = "169.254.169.254"


def variables(spec: ClusterSpec, url: str, no_proxy: tuple[str, ...]) -> dict[str, str]:
    network = spec.network
    direct = ["localhost", "127.0.0.1", "::1", network.service_cidr, network.pod_cidr, ".svc", f".{network.domain}"]
    return {"HTTP_PROXY": url, "HTTPS_PROXY": url, "NO_PROXY": ",".join([*direct, *no_proxy])}


def service_variables(spec: ClusterSpec, proxy: Proxy) -> dict[str, str]:
    """Only Go reads `*.example.com`, as the same as `.example.com`."""
    direct = [entry[1:] if entry.startswith("*.") else entry for entry in proxy.no_proxy]
    own = [_METADATA_SERVICE, *filter(None, [spec.control_plane.virtual_address])]
    return variables(spec, proxy.url, (*own, *direct))


def tenant_variables(spec: ClusterSpec, proxy: Proxy) -> dict[str, str]:
    url = proxy.tenant_url or re.sub(r"//.*@", "//", proxy.url)
    return service_variables(spec, proxy) | {"HTTP_PROXY": url, "HTTPS_PROXY": url}


def environment_file(path: str, values: Mapping[str, str]) -> HostFile:
    """The file is private, because the URL may contain a password."""
    content = "".join(f"{name}={toml_string(value)}\n" for name, value in values.items())
    return HostFile(path, HEADER + content, mode="0600")


def service_environment(spec: ClusterSpec, proxy: Proxy) -> tuple[HostFile, list[str]]:
    """Return the file of the setting `proxy`, and the units that read it."""
    values = service_variables(spec, proxy)
    values |= {name.lower(): value for name, value in values.items()}  # apt and curl read only these
    values |= {"HANSE_PROXY_FOR_MEMBERS": "true"} if spec.federation else {}
    units = _UNITS if spec.settings.pull_proxy else (*_UNITS, "containerd")
    return environment_file(ENVIRONMENT, values), [f"{unit}.service" for unit in units]
