"""Creates the apiserver's bootstrap objects once the store is readable, and determines the server's addresses."""

import ipaddress
import json
import socket

from cluster import text_file
from cluster.apiserver.flags.options import Options
from cluster.apiserver.profile import Profile
from cluster.apiserver.registry.bootstrap_objects import (
    BootstrapSettings,
    ensure_bootstrap_objects,
    publish_authorities,
)
from cluster.apiserver.registry.registry import Registry
from cluster.clock import utc_now


def service_address(options: Options) -> str:
    """Return the first address of the service CIDR, which is the cluster IP of default/kubernetes."""
    network = ipaddress.ip_network(options.service_cluster_ip_range.split(",")[0])
    return str(network.network_address + 1)


def advertise_address(options: Options) -> str:
    """Return the address to advertise: from the flags, or else the source address of the default route."""
    for address in (options.advertise_address, options.bind_address):
        if address and not (ipaddress.ip_address(address).is_unspecified or ipaddress.ip_address(address).is_loopback):
            return address
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            # Connecting a datagram socket sends nothing; it only chooses the source address.
            probe.connect(("192.0.2.1", 9))
        except OSError:
            return "127.0.0.1"
        return str(probe.getsockname()[0])


def _bootstrap_settings(options: Options, profile: Profile) -> BootstrapSettings:
    request_header: dict[str, str] = {}
    if options.requestheader_client_ca_file:
        request_header = {
            "requestheader-client-ca-file": text_file.read(options.requestheader_client_ca_file),
            "requestheader-allowed-names": json.dumps(options.requestheader_allowed_names),
            "requestheader-username-headers": json.dumps(options.requestheader_username_headers),
            "requestheader-group-headers": json.dumps(options.requestheader_group_headers),
            "requestheader-extra-headers-prefix": json.dumps(options.requestheader_extra_headers_prefix),
        }
        if options.requestheader_uid_headers:
            request_header["requestheader-uid-headers"] = json.dumps(options.requestheader_uid_headers)
    tracks_token_use = bool(options.service_account_key_file) and not profile.only_stores
    return BootstrapSettings(
        service_cidrs=() if profile.only_stores else tuple(options.service_cluster_ip_range.split(",")),
        client_ca=text_file.read(options.client_ca_file) if options.client_ca_file else "",
        request_header=request_header or None,
        namespaces=profile.namespaces,
        token_uses_since=str(utc_now().date()) if tracks_token_use else "",
    )


async def run(registry: Registry, options: Options, profile: Profile) -> None:
    await ensure_bootstrap_objects(registry, registry, _bootstrap_settings(options, profile))


async def publish_changed_authorities(registry: Registry, options: Options, profile: Profile) -> None:
    """Publish the current client and front proxy CAs for extension API servers."""
    await publish_authorities(registry, registry, _bootstrap_settings(options, profile))
