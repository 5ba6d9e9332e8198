"""Validates the DNS provider options of the command line before any service starts."""

import dataclasses
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cluster.process.atomic_file import write_atomically
from federation.dns.key_files import KeyFileError, write_new_key
from federation.dns.providers.choose import EMBEDDED, OptionsError, check_options, provider_of
from federation.dns.providers.provider import ProviderError
from federation.errors import UnreachableError, WrongInputError
from federation.host.home import FederationConfig, Home

PROVIDER_DEFAULTS: Mapping[str, Any] = {"dns_servers": (), "dns_zone_id": "", "dns_private_zone": False}
"""Provider-specific configuration fields and their defaults."""


@dataclass(frozen=True, slots=True)
class ProviderFiles:
    """Credential files for the provider, which are copied. None keeps the existing file."""

    key: Path | None = None
    """TSIG key for rfc2136."""
    credentials: Path | None = None
    """AWS credentials for route53, or an API token."""


NO_FILES = ProviderFiles()


async def configure_provider(
    home: Home,
    present: FederationConfig | None,
    wanted: FederationConfig,
    files: ProviderFiles,
    *,
    must_respond: bool = False,
) -> Sequence[str]:
    """
    Validate the provider, test it if it is new or changed, and copy its files. Return warnings.

    An unchanged provider is not tested again, because the federation must be able to start during a DNS outage. Without
    `must_respond`, a failed test is only a warning: dedicated hosts may reach a zone that this host cannot.

    Raises WrongInputError, UnreachableError or OSError.
    """
    options = home.provider(wanted)
    if files.key is not None:
        options = dataclasses.replace(options, key_file=files.key)
    # One provider must never get the credentials of another.
    is_switched = present is not None and present.dns_provider != wanted.dns_provider
    if files.credentials is not None or is_switched:
        options = dataclasses.replace(options, credentials_file=files.credentials)
    try:
        check_options(options)
        provider = provider_of(options, federation="", epoch=None)
    except (OptionsError, KeyFileError) as error:
        raise WrongInputError(
            f"federation {home.name} cannot publish DNS records",
            why=str(error),
            next_step="See `federate init --help` for each provider's options.",
        ) from error
    warnings: Sequence[str] = ()
    same = present is not None and _dns(present) == _dns(wanted) and files == NO_FILES
    if provider is not None and not same:
        try:
            warnings = await provider.check()
        except ProviderError as error:
            if must_respond:
                raise UnreachableError(
                    f"cannot update zone {wanted.dns_zone}",
                    why=str(error),
                    next_step="Fix the error and run the same command again; nothing was started.",
                ) from error
            warnings = [f"cannot update zone {wanted.dns_zone} from this host: {error}"]
    if is_switched and files.credentials is None:
        home.dns_credentials.unlink(missing_ok=True)
    for source, kept in ((files.key, home.dns_key), (files.credentials, home.dns_credentials)):
        if source is not None:
            home.path.mkdir(mode=0o700, parents=True, exist_ok=True)
            write_atomically(kept, source.read_bytes())
    return warnings


def provider_flags(home: Home, description: FederationConfig) -> list[str]:
    """Return the provider flags for the controller manager or the provisioner. Secrets are passed as files."""
    if description.dns_provider == EMBEDDED:
        return []
    options = home.provider(description)
    servers = [f"--dns-server={server}" for server in description.dns_servers]
    keys = [f"--dns-key-file={options.key_file}"] if options.key_file else []
    keys += [f"--dns-credentials-file={options.credentials_file}"] if options.credentials_file else []
    zones = [f"--dns-zone-id={description.dns_zone_id}"] if description.dns_zone_id else []
    zones += ["--dns-private-zone"] if description.dns_private_zone else []
    return [f"--dns-provider={description.dns_provider}", *servers, *keys, *zones]


def zone_flags(home: Home, description: FederationConfig) -> list[str]:
    """
    Return the complete set of zone flags for the provisioner, which unsets any omitted option.

    Generates the zone transfer key if there are secondaries and no key exists. Raises OSError.
    """
    if description.dns_provider != EMBEDDED:
        return provider_flags(home, description)
    secondaries = [f"--dns-secondary={secondary}" for secondary in description.dns_secondaries.split(",") if secondary]
    key = home.transfer_key(description)
    if key is not None:
        write_new_key(key, f"{description.name}-transfer")
    return [f"--dns-provider={EMBEDDED}", *secondaries, *([f"--dns-transfer-key-file={key}"] if key else [])]


def _dns(description: FederationConfig) -> tuple[object, ...]:
    zone = description.dns_zone, description.dns_zone_id, description.dns_private_zone
    return description.dns_provider, description.dns_servers, *zone
