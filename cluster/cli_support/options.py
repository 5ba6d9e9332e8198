"""
The option tables that `provision` and `federate` share.

`federate init` runs `provision federation init`. Both take their options from here, so they cannot diverge.
"""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import click

from cluster.cli_support.cloud_defaults import DEFAULT_AWS_TYPES, DEFAULT_IMAGE, DEFAULT_NETWORK
from cluster.cli_support.provider_plugins import ProviderChoice

Command = Callable[..., None]
Decorator = Callable[[Command], Command]

PASSWORD_FILE = "HANSE_BECOME_PASSWORD_FILE"  # noqa: S105 - a variable name, not a password
ASK_BECOME_PASS = click.option(
    "--ask-become-pass",
    is_flag=True,
    help=f"Prompt for the hosts' sudo password. To avoid the prompt, set ${PASSWORD_FILE} to a file that contains it.",
)
ACCEPT_NEW_HOST_KEYS = click.option(
    "--accept-new-host-keys", is_flag=True, help="Trust the SSH host keys of new hosts."
)
SKIP = click.option("--skip-check", "skipped", multiple=True, metavar="ID", help="Skip a preflight check.")
PROVIDER = click.option(
    "--provider",
    type=ProviderChoice(["local", "static", "aws", "hetzner", "libvirt", "proxmox"]),
    default=None,
    help="Provider of the machines. Plug-ins add others.",
)
CLOUD_OPTIONS = (
    click.option(
        "--provider-option",
        "provider_options",
        multiple=True,
        metavar="KEY=VALUE",
        help="Cloud: a setting of a hypervisor or plug-in, such as bridge=br0; may be repeated.",
    ),
    click.option(
        "--zones", default="", help="Cloud: comma-separated zones (default: three that offer the instance type)."
    ),
    click.option(
        "--instance-type",
        default="",
        help="Cloud: instance type, optionally followed by comma-separated fallbacks (default on AWS: "
        + ",".join(DEFAULT_AWS_TYPES)
        + "). On a hypervisor, a size such as 2cpu-4gb.",
    ),
    click.option("--spot-workers", is_flag=True, help="AWS: run workers on Spot Instances, which AWS may reclaim."),
    click.option(
        "--image",
        default="",
        help="Cloud: debian-VERSION, ubuntu-VERSION, an image ID or, on a hypervisor, a qcow2 file "
        f"(default: {DEFAULT_IMAGE}).",
    ),
    click.option("--aws-profile", default="", help="AWS: credentials profile."),
    click.option("--network", default="", help=f"Cloud: CIDR of the host network (default: {DEFAULT_NETWORK})."),
    click.option("--subnets", default="", help="AWS: IDs of existing subnets, one per zone."),
    click.option(
        "--private",
        type=click.Choice(["nat", "none"]),
        default=None,
        help="AWS: no public addresses; outbound traffic uses a NAT gateway (nat) or is not possible (none).",
    ),
    click.option("--dns-name", default="", help="AWS: DNS name for the API, in a Route53 hosted zone."),
    click.option(
        "--admin-cidr",
        "admin_cidrs",
        multiple=True,
        metavar="CIDR",
        help="Cloud: CIDR allowed to reach SSH and the API.",
    ),
    click.option(
        "--ssh-via",
        type=click.Choice(["public", "private"]),
        default=None,
        help="Cloud: which addresses to connect to; use private if you have a VPN (default: public).",
    ),
    click.option(
        "--control-role",
        default="",
        metavar="make|token|none|PROFILE",
        help="Cloud: the masters' access to its API, which LoadBalancer Services need. On AWS, make (the default) "
        "creates an IAM role, and PROFILE is an existing instance profile. On Hetzner, token stores the value of "
        "HCLOUD_CONTROLLER_TOKEN, and is the default if that is set.",
    ),
)
FEDERATION_CLOUD_OPTIONS = (click.option("--region", default="", help="Cloud: region."), *CLOUD_OPTIONS)


def combined(options: Sequence[Decorator]) -> Decorator:
    """Return a decorator that adds these options to a command, in this order."""

    def decorate(command: Command) -> Command:
        for option in reversed(options):
            command = option(command)
        return command

    return decorate


def dns_provider_options(key_file: click.Path, unset: str | None) -> Decorator:
    """Return a decorator that adds the options of external DNS providers. See `federation_init_options`."""
    return combined(
        (
            click.option(
                "--dns-server",
                "dns_servers",
                multiple=True,
                metavar="ADDRESS[:PORT]",
                help="rfc2136: name server of the zone, primary first; may be repeated. webhook: its URL.",
            ),
            click.option(
                "--dns-key-file",
                type=key_file,
                help="rfc2136: TSIG key for zone updates, in tsig-keygen format.",
            ),
            click.option(
                "--dns-credentials-file",
                type=key_file,
                help="cloudflare, hetzner: file with the API token. "
                "route53: AWS credentials file (default: boto3's credential chain).",
            ),
            click.option(
                "--dns-zone-id", default=unset, help="route53: hosted zone ID (default: look it up by zone name)."
            ),
            click.option(
                "--dns-private-zone", is_flag=True, default=None, help="route53: use the private hosted zone."
            ),
        )
    )


def federation_init_options(dns_provider: click.ParamType[Any], key_file: click.Path, unset: str | None) -> Decorator:
    """
    Return a decorator that adds the options of both `init` commands.

    Args:
        dns_provider: The type of `--dns-provider`. The provisioner validates the value as part of the inventory.
        key_file: The type of the credential files, which the provisioner also checks later.
        unset: The default of the DNS string options. `federate` uses None, because "" clears a stored value.
    """
    return combined(
        (
            click.option("--dns-zone", default=unset, help="DNS zone for federated Services, e.g. fed.example.com."),
            click.option(
                "--dns-provider",
                default=unset,
                type=dns_provider,
                help="DNS provider: embedded (default), rfc2136, route53, cloudflare, hetzner or webhook."
                " The files of its options are copied.",
            ),
            dns_provider_options(key_file, unset),
            click.option(
                "--dns-secondary",
                "dns_secondaries",
                multiple=True,
                metavar="[NAME=]ADDRESS[:PORT]",
                help="embedded: secondary name server to notify of zone changes; may be repeated.",
            ),
            click.option(
                "--dns-transfer-key-file",
                type=click.Path(path_type=Path, dir_okay=False),
                help="embedded: TSIG key for zone transfers to secondaries.",
            ),
            click.option("--hosts", default="", metavar="ADDRESS,…", help="Control plane hosts: one, three or five."),
            click.option(
                "--inventory", type=click.Path(path_type=Path), help="Inventory file of the control plane hosts."
            ),
            click.option("--nodes", type=int, help="Number of control plane machines to create: 1, 3 or 5."),
            PROVIDER,
            *FEDERATION_CLOUD_OPTIONS,
            ACCEPT_NEW_HOST_KEYS,
            ASK_BECOME_PASS,
            SKIP,
        )
    )


def pop_flags(options: Sequence[Decorator], values: dict[str, Any]) -> tuple[str, ...]:
    """Remove the values of these options from `values`, and return the arguments that pass them to another command."""
    flags: list[str] = []
    for option in click.command()(combined(options)(lambda: None)).params:
        value, flag = values.pop(str(option.name)), option.opts[0]
        if value is True:
            flags.append(flag)
        else:
            flags += [f"{flag}={item}" for item in (value if isinstance(value, tuple) else (value,)) if item]
    return tuple(flags)
