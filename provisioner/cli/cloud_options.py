"""Options of `provision cluster` that select the location and type of cloud machines."""

import dataclasses
import os
from collections.abc import Mapping
from typing import Any

import click

from cluster.cli_support.options import CLOUD_OPTIONS, combined
from provisioner.machines.cloud.options import CloudOptions

cloud_options = combined(CLOUD_OPTIONS)
"""Adds the cloud options to a command. `read_cloud_options` parses their values."""


def machine_options(image: str, instance_type: str) -> CloudOptions:
    types = tuple(filter(None, (kind.strip() for kind in instance_type.split(","))))
    return CloudOptions(image=_image(image), instance_types=types)


def read_cloud_options(options: Mapping[str, Any]) -> CloudOptions:
    return dataclasses.replace(
        machine_options(options["image"], options["instance_type"]),
        zones=tuple(filter(None, (zone.strip() for zone in options["zones"].split(",")))),
        spot_workers=options["spot_workers"],
        profile=options["aws_profile"],
        network=options["network"],
        private=options["private"] or "",
        dns_name=options["dns_name"].lower().removesuffix("."),
        subnets=tuple(filter(None, (subnet.strip() for subnet in options["subnets"].split(",")))),
        admin_cidrs=tuple(options["admin_cidrs"]),
        ssh_via=options["ssh_via"] or "",
        control_role=options["control_role"],
        provider_options=dict(map(_key_and_value, options["provider_options"])),
    )


def _image(text: str) -> str:
    """Make the path of an image file absolute, because it is recorded."""
    return (
        os.path.abspath(os.path.expanduser(text)) if text.endswith((".qcow2", ".img")) and "://" not in text else text
    )


def _key_and_value(text: str) -> tuple[str, str]:
    key, _, value = text.partition("=")
    if not key or not value:
        raise click.BadParameter(f"expected KEY=VALUE, got {text!r}", param_hint="--provider-option")
    return key, value
