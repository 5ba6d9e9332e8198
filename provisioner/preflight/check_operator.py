"""Checks of the operator's machine. They read its files and environment and open no connection."""

import os
from collections.abc import Iterator

from cluster.net.proxy_environment import proxy_for
from cluster.net.urls import url_host, without_credentials
from cluster.shell_quoting import export_command
from provisioner.preflight.model import WARNING, Finding, Fleet, FleetChecks
from provisioner.transports.key_file import KeyFileError, require_usable

CHECKS = FleetChecks()


@CHECKS.register("operator.ssh-key", "the SSH keys are usable", "Correct `ssh.key` in the inventory.", offline=True)
def _keys(fleet: Fleet) -> Iterator[Finding]:
    """Check each key file once. The keys of machines that Hanse creates are generated with the machines."""
    named: dict[str, list[str]] = {}
    for host in fleet.spec.hosts:
        if host.ssh.key and not fleet.spec.provider.makes_machines:
            named.setdefault(host.ssh.key, []).append(host.name)
    for key, hosts in named.items():
        try:
            require_usable(key)
        except KeyFileError as error:
            yield Finding(f"{error.what}: {error.why}", error.next_step, hosts[0] if len(hosts) == 1 else "")


@CHECKS.register("operator.proxy", "kubectl reaches the API without a proxy", "Set NO_PROXY.", WARNING, offline=True)
def _proxies(fleet: Fleet) -> Iterator[Finding]:
    """Warn if kubectl would use a proxy for the API server in this environment."""
    spec = fleet.spec
    servers = dict.fromkeys([spec.api_endpoint, *([] if spec.control_plane.shared_address else spec.api_urls)])
    proxied = {url: proxy for url in servers if (proxy := proxy_for(url, os.environ))}
    if proxied:
        hosts = [url_host(url) for url in proxied]
        no_proxy = ",".join(filter(None, [os.environ.get("NO_PROXY") or os.environ.get("no_proxy") or "", *hosts]))
        proxy = next(iter(proxied.values()))
        name = url_host(proxy) or without_credentials(proxy)
        yield Finding(
            f"kubectl will connect to {', '.join(hosts)} through the proxy {name}",
            f"If that is not intended, run `{export_command('NO_PROXY', no_proxy)}`.",
        )
