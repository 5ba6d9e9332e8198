"""The cloud options given by the operator, and the values chosen from them."""

import ipaddress
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from inventory.sources.cloud import CloudSettings, ExistingNetwork


def admin_networks(texts: Iterable[str]) -> tuple[str, ...]:
    """Return the distinct networks in CIDR notation, which the clouds require even for one address."""
    return tuple(dict.fromkeys(str(ipaddress.IPv4Network(text)) for text in texts))


@dataclass(frozen=True, kw_only=True, slots=True)
class CloudOptions:
    """The cloud options of `provision cluster`. Empty values mean the default."""

    region: str = ""
    zones: tuple[str, ...] = ()
    instance_types: tuple[str, ...] = ()
    """The preferred type, followed by fallbacks."""
    architecture: str = ""
    """amd64 or arm64. By default, that of the instance types or the image."""
    spot_workers: bool = False
    image: str = ""
    profile: str = ""
    network: str = ""
    subnets: tuple[str, ...] = ()
    """IDs of existing subnets."""
    dns_name: str = ""
    private: str = ""
    """nat or none: machines have no public addresses."""
    admin_cidrs: tuple[str, ...] = ()
    ssh_via: str = ""
    """public or private."""
    control_role: str = ""
    """make, none, or the name of an instance profile."""
    provider_options: Mapping[str, str] = field(default_factory=dict)

    def __bool__(self) -> bool:
        return self != CloudOptions()


@dataclass(frozen=True, kw_only=True, slots=True)
class Choices:
    """The options with defaults filled in. They are recorded, so later runs do not choose again."""

    region: str
    zones: tuple[str, ...]
    instance_types: tuple[str, ...]
    architecture: str
    image: str
    """The image's ID."""
    user: str
    """The SSH user."""
    given: ExistingNetwork | None = None
    network: str = ""
    """The CIDR of the machines, if the provider chooses it."""
    address_range: str = ""
    """See `CloudSettings`."""
    provider_options: Mapping[str, str] = field(default_factory=dict)
    """The provider options whose values the provider has determined."""


def options_at(settings: CloudSettings) -> CloudOptions:
    """Return the options that lead to an existing cluster's account and location, to choose other machines there."""
    options = CloudOptions(region=settings.region, profile=settings.profile, provider_options=settings.provider_options)
    return replace(options, network=settings.network, zones=settings.zones) if settings.address_range else options
