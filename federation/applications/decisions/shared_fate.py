"""
Finds what a failover needs, and would be lost with the application: the federation's hosts, or the bucket. Pure.

The same address proves that. The same private network only suggests it, so a person can acknowledge that finding.
"""

from collections.abc import Collection, Iterator
from dataclasses import dataclass
from ipaddress import ip_address, ip_network

from federation.api.records.reasons import Reason
from federation.applications.decisions.findings import Finding, Installation, finding_id
from federation.dns.public_addresses import is_private

_IF_ELSEWHERE = "acknowledge this only if the site can fail without"


@dataclass(frozen=True, kw_only=True, slots=True)
class SiteAddresses:
    """The IP addresses of the member that has the data."""

    name: str
    machines: Collection[str] = ()
    """Those of its nodes and API servers."""
    served: Collection[str] = ()
    """Those of its load balancers, and the public ones of its router."""
    of_standbys: Collection[str] = ()
    is_reached_privately: bool = False
    """The federation uses a private address of its API, so a private address means the same machine for both."""
    has_this_machine: bool = False

    def has(self, address: str) -> bool:
        return address in self.machines or address in self.served

    def is_near(self, address: str) -> bool:
        """
        Return whether the address is in a private network that has machines of this site, and none of a standby.

        The first address of a network is usually its router, which may forward a port to anywhere.
        """
        network = ip_network(f"{address}/{64 if ':' in address else 24}", strict=False)
        has_own, has_other = (
            any(ip_address(each) in network for each in addresses) for addresses in (self.machines, self.of_standbys)
        )
        return is_private(address) and has_own and not has_other and ip_address(address) != network[1]


def federation_risks(installation: Installation, site: SiteAddresses) -> Iterator[Finding]:
    """Yield a finding if the site has at least half of the hosts, because the others are then no majority."""
    hosts, start = installation.hosts, f"the federation would be lost with {site.name}"

    def is_in_site(address: str) -> bool:
        return site.has(address) and (site.is_reached_privately or not is_private(address))

    shared = sorted(name for name, addresses in hosts.items() if any(map(is_in_site, addresses)))
    near = sorted({*shared, *(name for name, addresses in hosts.items() if any(map(site.is_near, addresses)))})
    remedy = "nothing would fail over by itself; put a majority of its hosts outside that site"
    if site.has_this_machine:
        why = f"{start}, because it runs on one of its machines, so {remedy} with `federate init --move`"
        yield Finding(Reason.FEDERATION_IN_SITE, why)
    elif shared and 2 * len(shared) >= len(hosts):
        yield Finding(Reason.FEDERATION_IN_SITE, f"{start}, which has its hosts {', '.join(shared)}, so {remedy}")
    elif near and 2 * len(near) >= len(hosts):
        why = f"{start}, whose network has its hosts {', '.join(near)}, so {remedy}, and {_IF_ELSEWHERE} them"
        yield Finding(Reason.FEDERATION_IN_SITE, why, finding_id("federation-near", site.name))


def bucket_risks(endpoint: str, addresses: Collection[str], site: SiteAddresses) -> Iterator[Finding]:
    """Yield a finding if no address of the bucket's server would outlast the site."""
    start = f"the bucket at {endpoint} would be lost with {site.name}"
    remedy = "choose one outside that site with `federate protect --bucket`"
    # A name can have an IPv4 and an IPv6 address of one machine, and a Node may report only one of them.
    families = [
        own for has_colon in (False, True) if (own := [each for each in addresses if (":" in each) == has_colon])
    ]
    if any(all(map(site.has, family)) for family in families):
        yield Finding(Reason.BUCKET_IN_SITE, f"{start}, which serves that address; {remedy}")
    elif any(all(site.has(each) or site.is_near(each) for each in family) for family in families):
        why = f"{start}, whose network has that address; {remedy}, and {_IF_ELSEWHERE} it"
        yield Finding(Reason.BUCKET_IN_SITE, why, finding_id("bucket-near", f"{site.name}.{endpoint}"))


def single_machine_warnings(installation: Installation) -> Iterator[Finding]:
    if installation.is_local:
        why = "the federation runs only on its operator's machine, so nothing fails over while that is off or asleep"
        yield Finding(
            Reason.ONE_FEDERATION_HOST, f"{why}; `federate init --move` moves it to hosts", "local-federation"
        )
    elif len(installation.hosts) == 1:
        why = f"the federation has one host, {min(installation.hosts)}, so nothing fails over while that is down"
        yield Finding(Reason.ONE_FEDERATION_HOST, f"{why}; give it three hosts", "one-host")
