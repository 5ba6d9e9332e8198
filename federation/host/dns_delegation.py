"""Delegates the federation's zone to its embedded name servers, by writing NS and glue records to the parent zone."""

from collections.abc import Sequence
from ipaddress import ip_address

from cluster.dns.server_addresses import DNS_PORT
from federation.dns.delegation import conflict, delegation_records, plan_delegation
from federation.dns.edits import Edit, is_within
from federation.dns.key_files import KeyFileError
from federation.dns.providers.choose import EMBEDDED, OptionsError, ProviderOptions, provider_of
from federation.dns.providers.provider import Provider, ProviderError
from federation.dns.recordsets import RecordSet
from federation.errors import UnreachableError, WrongInputError
from federation.host.dns_plan import query_embedded
from federation.host.home import FederationConfig


async def delegate(
    config: FederationConfig, parent: ProviderOptions, *, remove: bool, force: bool, dry_run: bool
) -> tuple[Sequence[Edit], Sequence[str]]:
    """Return the edits to the parent zone, and warnings. Raises WrongInputError or UnreachableError."""
    zone, provider = config.dns_zone, _parent_provider(config, parent)
    try:
        wanted = await _wanted_records(config)
        names = [record.name for record in wanted]
        warnings = await provider.check()
        present = await provider.records_within(zone, names)
        if any(record.type == "SOA" for record in present):
            raise _cannot(config, f"the provider also hosts a zone within {zone}", "Delete that zone first.")
        edits = plan_delegation(zone, wanted, present, remove=remove)
        if edits and not force and (why := conflict(zone, wanted, present)):
            raise _cannot(config, why, "Check that those records are not needed, then add --force.")
        if edits and not dry_run:
            await provider.edit(edits)
            if plan_delegation(zone, wanted, await provider.records_within(zone, names), remove=remove):
                raise ProviderError(f"the provider accepted the change but shows other records; is {zone} a CNAME?")
    except ProviderError as error:
        raise UnreachableError(
            f"cannot change the delegation of {zone}", why=str(error), next_step="Fix the error and try again."
        ) from error
    return edits, warnings


def _parent_provider(config: FederationConfig, parent: ProviderOptions) -> Provider:
    if config.dns_provider != EMBEDDED:
        why = f"the federation has no name servers: it publishes its records with {config.dns_provider}"
        raise _cannot(config, why, f"Run `federate init {config.name} --dns-provider=embedded` first.")
    if any(port != DNS_PORT for _, port in config.embedded_name_servers):
        why = f"the name server listens on port {config.dns_port}, but resolvers use only port {DNS_PORT}"
        raise _cannot(config, why, "Run the federation on dedicated hosts, or with --dns-port=53.")
    if not config.dns_zone.endswith(f".{parent.zone}") or "." not in parent.zone:
        why = f"{parent.zone} is not a hosted zone above it"
        raise _cannot(config, why, "Specify --parent-zone. For a registered domain, use the registrar instead.")
    try:
        if (provider := provider_of(parent, federation="", epoch=None)) is None:
            raise OptionsError("the parent zone needs an external provider")
    except (OptionsError, KeyFileError) as error:
        raise _cannot(config, str(error), "See `federate dns delegate --help`.") from error
    return provider


async def _wanted_records(config: FederationConfig) -> list[RecordSet]:
    """Ask the name servers themselves, so that the parent agrees with the zone."""
    zone, (_, names) = config.dns_zone, await query_embedded(config, config.dns_zone, "NS")
    if not names:
        raise ProviderError(f"the federation's name server does not serve {zone} yet")
    servers: dict[str, list[str]] = {name: [] for name in sorted(names)}
    for name in (name for name in servers if is_within(name, zone)):
        for rtype in ("A", "AAAA"):
            servers[name] += (await query_embedded(config, name, rtype))[1]
        if all(ip_address(address).is_loopback for address in servers[name]):
            why = f"{name} has no address that resolvers can reach"
            raise _cannot(config, why, "Give the federation a --bind-address of this host, or dedicated hosts.")
    return delegation_records(zone, servers)


def _cannot(config: FederationConfig, why: str, next_step: str) -> WrongInputError:
    return WrongInputError(f"cannot change the delegation of {config.dns_zone}", why=why, next_step=next_step)
