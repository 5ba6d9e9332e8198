"""
Build a pod's hostname, /etc/hosts and resolv.conf. No I/O.

Source: upstream pkg/kubelet/network/dns and pkg/kubelet/util/hosts.
"""

from collections.abc import Callable, Iterable, Sequence

from cluster.kubelet.pods.accessors import full_name, uses_host_network
from cluster.kubelet.runtime.interface import DnsConfig
from cluster.machinery.objects import Object

MAX_HOSTNAME, MAX_FQDN = 63, 64
MAX_SEARCHES, MAX_SEARCH_LINE, MAX_DOMAIN = 32, 2048, 253
MAX_NAMESERVERS = 3
CLUSTER_OPTIONS = ("ndots:5",)


class HostnameTooLong(Exception):
    """The FQDN exceeds the kernel's limit. Shorten the name, subdomain or namespace, or unset setHostnameAsFQDN."""


def pod_hostname(pod: Object) -> str:
    """Return spec.hostname or the pod's name, truncated to the maximum hostname length."""
    name = str(pod["spec"].get("hostnameOverride") or pod["spec"].get("hostname") or pod["metadata"]["name"])
    return name[:MAX_HOSTNAME].rstrip("-.") if len(name) > MAX_HOSTNAME else name


def pod_domain(pod: Object, cluster_domain: str) -> str:
    """The FQDN's tail: subdomain.namespace.svc.domain, or empty without a subdomain."""
    subdomain = None if pod["spec"].get("hostnameOverride") else pod["spec"].get("subdomain")
    return f"{subdomain}.{pod['metadata']['namespace']}.svc.{cluster_domain}" if subdomain else ""


def sandbox_hostname(pod: Object, cluster_domain: str) -> str:
    """Return the sandbox's hostname, which is the FQDN with setHostnameAsFQDN. Raises HostnameTooLong."""
    domain = pod_domain(pod, cluster_domain)
    if not pod["spec"].get("setHostnameAsFQDN") or not domain:
        return pod_hostname(pod)
    name = f"{pod_hostname(pod)}.{domain}"
    if len(name) > MAX_FQDN:
        raise HostnameTooLong(
            f"failed to construct FQDN from pod hostname and cluster domain, FQDN {name} is too long "
            f"({MAX_FQDN} characters is the max, {len(name)} characters requested)"
        )
    return name


def hosts_file(pod: Object, pod_ips: Sequence[str], cluster_domain: str, node_hosts: str = "") -> str:
    """
    The pod's /etc/hosts.

    Args:
        node_hosts: content of the node's own file, used for hostNetwork pods.
    """
    if uses_host_network(pod):
        text = f"# Kubernetes-managed hosts file (host network).\n{node_hosts}"
    else:
        hostname, domain = pod_hostname(pod), pod_domain(pod, cluster_domain)
        names = f"{hostname}.{domain}\t{hostname}" if domain else hostname
        lines = [
            "# Kubernetes-managed hosts file.",
            "127.0.0.1\tlocalhost",
            "::1\tlocalhost ip6-localhost ip6-loopback",
            "fe00::0\tip6-localnet",
            "fe00::0\tip6-mcastprefix",
            "fe00::1\tip6-allnodes",
            "fe00::2\tip6-allrouters",
            *(f"{ip}\t{names}" for ip in pod_ips),
        ]
        text = "\n".join(lines) + "\n"
    aliases = pod["spec"].get("hostAliases") or ()
    if aliases:
        text += "\n# Entries added by HostAliases.\n"
        text += "".join(f"{a['ip']}\t{chr(9).join(a.get('hostnames') or ())}\n" for a in aliases)
    return text


def parse_resolv_conf(text: str) -> DnsConfig:
    servers: list[str] = []
    searches: list[str] = []
    options: dict[str, str] = {}
    for line in text.splitlines():
        fields = line.split("#")[0].split()
        if len(fields) < 2:
            continue
        match fields[0]:
            case "nameserver":
                servers.append(fields[1])
            case "search":
                searches = [domain.removesuffix(".") for domain in fields[1:] if domain != "."]
            case "options":
                options |= {option.partition(":")[0]: option for option in fields[1:]}
            case _:
                continue
    return DnsConfig(tuple(servers), tuple(searches), tuple(options.values()))


def pod_dns(
    pod: Object,
    node: DnsConfig,
    cluster_dns: Sequence[str],
    cluster_domain: str,
    warn: Callable[[str, str], None] = lambda *_: None,
) -> DnsConfig:
    """Return the contents of the pod's resolv.conf. `warn` gets the reason and message of each Warning Event."""
    policy = pod["spec"].get("dnsPolicy") or "ClusterFirst"
    if policy == "ClusterFirst" and uses_host_network(pod):
        policy = "Default"
    if policy.startswith("ClusterFirst") and not cluster_dns:
        text = 'kubelet does not have ClusterDNS IP configured and cannot create Pod using "ClusterFirst" policy'
        warn("MissingClusterDNS", f'pod: "{full_name(pod)}". {text}. Falling back to "Default" policy.')
        base = node
    elif policy.startswith("ClusterFirst"):
        namespace = pod["metadata"]["namespace"]
        searches = (
            [f"{namespace}.svc.{cluster_domain}", f"svc.{cluster_domain}", cluster_domain] if cluster_domain else []
        )
        base = DnsConfig(tuple(cluster_dns), _distinct([*searches, *node.searches]), CLUSTER_OPTIONS)
    elif policy == "None":
        base = DnsConfig()
    else:
        base = node
    extra = pod["spec"].get("dnsConfig") or {}
    options = dict(option.partition(":")[::2] for option in base.options)
    for option in extra.get("options") or ():
        options[option["name"]] = str(option.get("value") or "")
    servers = _distinct([*base.servers, *(extra.get("nameservers") or ())])
    if len(servers) > MAX_NAMESERVERS:
        servers = servers[:MAX_NAMESERVERS]
        text = "Nameserver limits were exceeded, some nameservers have been omitted, the applied nameserver line is"
        warn("DNSConfigForming", f"{text}: {' '.join(servers)}")
    wanted = _distinct([*base.searches, *(extra.get("searches") or ())])
    domains = [domain for domain in wanted[:MAX_SEARCHES] if len(domain) <= MAX_DOMAIN]
    while len(" ".join(domains)) > MAX_SEARCH_LINE:
        domains.pop()
    if len(domains) < len(wanted):
        text = "Search Line limits were exceeded, some search paths have been omitted, the applied search line is"
        warn("DNSConfigForming", f"{text}: {' '.join(domains)}")
    return DnsConfig(servers, tuple(domains), tuple(f"{k}:{value}" if value else k for k, value in options.items()))


def _distinct(items: Iterable[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(items))
