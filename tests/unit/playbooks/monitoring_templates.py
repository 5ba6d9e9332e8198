"""Render the templates of a role for a cluster with or without monitoring."""

import dataclasses
import json
import pathlib
from collections.abc import Mapping
from typing import Any

import jinja2
import yaml

import playbooks
from inventory import topology
from inventory.ansible_export import ExportContext, ansible_inventory
from inventory.model import LogSettings, MonitoringSettings
from inventory.sources.nspawn import local_cluster

ROLES = pathlib.Path(playbooks.__path__[0]) / "roles"
OFF = local_cluster("prod", 3, "10.89.4.0/24", "/key")
PLACE = "192.0.2.9:8086/api/v1/prom/write?db=a@b"
WRITES = (f'http://u:p"%40w@{PLACE}', f"https://{PLACE}")
SETTINGS = MonitoringSettings(
    retention_days=3, alertmanagers=("192.0.2.9:9093",), remote_write=(f'http://u:p"%40w@{PLACE}', f"https://{PLACE}")
)
ON = dataclasses.replace(OFF, monitoring=SETTINGS)
NODE_SERVICES = {"network": dataclasses.replace(OFF.network, ingress=True), "logs": LogSettings(to=("file:///logs",))}


def variables(*, monitored: bool, node_services: bool = True) -> tuple[Mapping[str, Any], Mapping[str, Any]]:
    """Return the cluster variables and each host's variables."""
    spec = topology.with_services(
        dataclasses.replace(ON if monitored else OFF, **(NODE_SERVICES if node_services else {}))
    )
    context = ExportContext(release="r1", known_hosts="", pki={}, interfaces={})
    everyone = ansible_inventory(spec, context)["all"]
    return everyone["vars"], {name: host["hanse_host"] for name, host in everyone["hosts"].items()}


def rendered(
    role: str, template: str, *, monitored: bool = True, host: str = "prod-1", node_services: bool = True, **more: Any
) -> str:
    shared, hosts = variables(monitored=monitored, node_services=node_services)
    loader = jinja2.FileSystemLoader(ROLES / role / "templates")
    environment = jinja2.Environment(loader=loader, trim_blocks=True, keep_trailing_newline=True)
    environment.filters["to_json"] = json.dumps
    defaults = yaml.safe_load((ROLES / role / "defaults" / "main.yml").read_text())
    more.setdefault("hanse_settings", {})
    return environment.get_template(template).render(**defaults, **shared, hanse_host=hosts[host], **more)
