"""Validates the DNS provider options and creates the provider, importing its dependencies only when it is used."""

import importlib.util
import re
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from cluster.cli_support.extras import install_command
from federation.dns.key_files import KeyFileError, TsigSecret, read_key_file
from federation.dns.providers.plain_zone import PlainZoneProvider, RecordApi
from federation.dns.providers.provider import Provider, ProviderError
from federation.dns.providers.tokens import read_token
from federation.dns.secondaries import read_secondary

EMBEDDED, RFC2136, ROUTE53 = "embedded", "rfc2136", "route53"
CLOUDFLARE, HETZNER, WEBHOOK = PLAIN_PROVIDERS = "cloudflare", "hetzner", "webhook"
"""The providers of plain_zone.py. They cannot swap addresses and a CNAME in one step."""
PROVIDERS = (EMBEDDED, RFC2136, ROUTE53, *PLAIN_PROVIDERS)
SDKS = {ROUTE53: "boto3", CLOUDFLARE: "cloudflare", HETZNER: "hcloud"}
"""The providers that take a credentials file, and the package of the extra that is named after each."""
_WEBHOOK_URL = re.compile(r"https?://([\w.-]+|\[[0-9a-fA-F:]+\])(:[0-9]{1,5})?(/[\w./-]*)?", re.ASCII)


@dataclass(frozen=True, slots=True)
class ProviderOptions:
    kind: str = EMBEDDED
    """One of PROVIDERS."""
    zone: str = ""
    servers: tuple[str, ...] = ()
    """RFC 2136: the zone's name servers as ADDRESS or ADDRESS:PORT, its primary first. Webhook: its URL."""
    key_file: Path | None = None
    """RFC 2136: the TSIG key file in tsig-keygen format."""
    zone_id: str = ""
    """Route 53: the hosted zone ID. If empty, the zone is looked up by name."""
    private: bool = False
    """Route 53: select the private zone with that name."""
    credentials_file: Path | None = None
    """A file with an API token, or for Route 53 with the profile `default`. There, None uses boto3's chain."""

    @property
    def name_servers(self) -> tuple[str, ...]:
        """The zone's name servers, as far as the options name them."""
        return self.servers if self.kind == RFC2136 else ()


class OptionsError(ValueError):
    """The provider options are invalid. The message explains how to correct them."""


def check_options(options: ProviderOptions) -> None:
    """Validate the options. Raises OptionsError or KeyFileError."""
    if options.kind not in PROVIDERS:
        raise OptionsError(f"unknown DNS provider {options.kind!r}; expected one of {', '.join(PROVIDERS)}")
    if options.kind != ROUTE53 and (options.zone_id or options.private):
        raise OptionsError("--dns-zone-id and --dns-private-zone belong to the DNS provider route53")
    if options.kind not in SDKS and options.credentials_file:
        raise OptionsError(f"--dns-credentials-file belongs to the DNS providers {', '.join(SDKS)}")
    if (package := SDKS.get(options.kind)) and importlib.util.find_spec(package) is None:
        command = install_command(options.kind)
        raise OptionsError(f"the DNS provider {options.kind} needs the package {package}: {command}")
    if options.kind in (CLOUDFLARE, HETZNER):
        _token_file(options)
    flags = {"--dns-server": options.servers, "--dns-key-file": options.key_file}
    if options.kind == WEBHOOK:
        _check_webhook_url(options.servers)
        del flags["--dns-server"]
    if options.kind == RFC2136:
        if missing := [name for name, value in flags.items() if not value]:
            raise OptionsError(f"the DNS provider rfc2136 needs {' and '.join(missing)}")
        for server in options.servers:
            split_server(server)
        _first_key(_key_file(options))
    elif misplaced := [name for name, value in flags.items() if value]:
        raise OptionsError(f"{' and '.join(misplaced)} belong to the DNS provider rfc2136, not to {options.kind}")


def provider_of(options: ProviderOptions, federation: str, epoch: int | None) -> Provider | None:
    """
    Create the provider, or return None for the embedded name server.

    `federation` is the federation's UID. `epoch` is the leadership epoch, or None without leader election. Raises
    OptionsError or KeyFileError.
    """
    check_options(options)
    if options.kind == RFC2136:
        from federation.dns.providers.followers import Server
        from federation.dns.providers.rfc2136 import Rfc2136Provider, Rfc2136Settings

        servers = tuple(Server(*split_server(server)) for server in options.servers)
        settings = Rfc2136Settings(servers, options.zone, _key_loader(_key_file(options)), federation, epoch)
        return Rfc2136Provider(settings)
    if options.kind == ROUTE53:
        from federation.dns.providers.route53 import Route53Provider, Route53Settings

        wanted = Route53Settings(
            options.zone, federation, epoch, options.zone_id, options.private, credentials_file=options.credentials_file
        )
        return Route53Provider(wanted)
    if options.kind in PLAIN_PROVIDERS:
        return PlainZoneProvider(_record_api(options), options.zone, federation, epoch)
    return None


def _record_api(options: ProviderOptions) -> RecordApi:
    if options.kind == CLOUDFLARE:
        from federation.dns.providers.cloudflare_api import CloudflareApi

        return CloudflareApi(options.zone, _token_file(options))
    if options.kind == HETZNER:
        from federation.dns.providers.hetzner_api import HetznerApi

        return HetznerApi(options.zone, _token_file(options))
    from federation.dns.providers.webhook_api import WebhookApi

    return WebhookApi(options.zone, options.servers[0])


def _token_file(options: ProviderOptions) -> Path:
    if options.credentials_file is None:
        raise OptionsError(f"the DNS provider {options.kind} needs --dns-credentials-file, with an API token")
    try:
        read_token(options.credentials_file)
    except ProviderError as error:
        raise OptionsError(str(error)) from error
    return options.credentials_file


def _check_webhook_url(servers: tuple[str, ...]) -> None:
    if len(servers) != 1 or not _WEBHOOK_URL.fullmatch(servers[0]):
        raise OptionsError(
            "the DNS provider webhook needs one --dns-server with a URL such as http://127.0.0.1:8888, "
            "without a password or a query"
        )


def _key_file(options: ProviderOptions) -> Path:
    if options.key_file is None:
        raise OptionsError("the DNS provider rfc2136 needs --dns-key-file")
    return options.key_file


def split_server(text: str) -> tuple[str, int]:
    """Parse `192.0.2.1`, `192.0.2.1:53`, `2001:db8::1` or `[2001:db8::1]:53`. Raises OptionsError."""
    try:
        secondary = read_secondary(text)
        if secondary.name:
            raise ValueError(f"{text!r} has a name in front of the address")
    except ValueError as error:
        raise OptionsError(f"invalid DNS server: {error}") from error
    return secondary.address, secondary.port


def _key_loader(path: Path) -> Callable[[], TsigSecret]:
    """Return a function that reads the key and reloads it when the file changes."""
    known: tuple[tuple[int, int], TsigSecret] | None = None

    def read() -> TsigSecret:
        nonlocal known
        try:
            info = path.stat()
        except OSError as error:
            raise KeyFileError(f"cannot read the TSIG key file {path}: {error.strerror}") from None
        version = (info.st_mtime_ns, info.st_ino)
        if known is None or known[0] != version:
            known = (version, _first_key(path))
        return known[1]

    return read


def _first_key(path: Path) -> TsigSecret:
    return read_key_file(path)[0]
