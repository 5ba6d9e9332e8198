"""`federate init` accepts and forwards the options of `provision federation init`."""

from typing import Any

import click

from cluster.cli_support.options import FEDERATION_CLOUD_OPTIONS, pop_flags
from federation.cli import control_plane
from federation.host.hosts import HostOptions
from provisioner.cli import federation


def flags(command: click.Command) -> set[str]:
    return {flag for parameter in command.params for flag in parameter.opts}


def parse(command: click.Command, *arguments: str) -> dict[str, Any]:
    return command.make_context("init", ["prod", *arguments]).params


def test_only_the_provisioner_has_dry_run_and_nothing_else_is_missing() -> None:
    """`federate init --move` supplies the CA directory itself."""
    assert flags(federation.init) - flags(control_plane.init) == {"--dry-run", "--plan", "--ca-directory"}


def test_forwarded_options_reach_the_provisioner_unchanged() -> None:
    arguments = [
        "--provider=aws", "--region=eu-west-1", "--subnets=a,b", "--private=nat", "--dns-name=api.example.com",
        "--admin-cidr=192.0.2.0/24", "--admin-cidr=198.51.100.0/24", "--spot-workers", "--skip-check=os.swap",
    ]  # fmt: skip
    values = parse(control_plane.init, *arguments)

    options = HostOptions(
        provider=values["provider"], cloud=pop_flags(FEDERATION_CLOUD_OPTIONS, values), skipped_checks=values["skipped"]
    )

    assert parse(federation.init, *options.arguments()) == parse(federation.init, *arguments)
    assert "region" not in values


def test_options_that_are_not_given_are_not_forwarded() -> None:
    assert pop_flags(FEDERATION_CLOUD_OPTIONS, parse(control_plane.init)) == ()
