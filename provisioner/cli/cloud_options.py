"""Options of `provision cluster` that select the location and type of cloud machines."""

import os
from collections.abc import Mapping
from typing import Any

import click

from cluster.cli_support.options import CLOUD_OPTIONS, combined
from provisioner.actions.machines_section import cloud_options_in, comma_separated
from provisioner.machines.cloud.options import CloudOptions

cloud_options = combined(CLOUD_OPTIONS)
"""Adds the cloud options to a command. `read_cloud_options` parses their values."""


def machine_options(image: str, instance_type: str) -> CloudOptions:
    return cloud_options_in({"image": _image(image), "instance_type": instance_type})


def read_cloud_options(options: Mapping[str, Any]) -> CloudOptions:
    parsed = {
        "image": _image(options["image"]),
        "zones": comma_separated(options["zones"]),
        "subnets": comma_separated(options["subnets"]),
        "provider_options": dict(map(_key_and_value, options["provider_options"])),
    }
    return cloud_options_in({**options, **parsed})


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
