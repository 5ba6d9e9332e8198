"""The API's DNS record in Route53. It points to the load balancer, so it never changes."""

from collections.abc import Mapping
from typing import Any

from inventory.sources.cloud import CloudSettings
from provisioner.errors import InventoryError
from provisioner.machines.aws.session import Session, ignoring
from provisioner.machines.cloud.driver import CloudError, ExistingResource

_TTL = 60  # seconds
CURRENT = "current"
"""The record points to the existing load balancer, not to one that was deleted."""
Existing = Mapping[str, ExistingResource]


class ApiName:
    """Manages the record. A record that points to anything but this cluster's load balancer is never changed."""

    def __init__(self, session: Session, settings: CloudSettings) -> None:
        self._route53, self._name = session.route53, settings.dns_name
        self._is_public, self._recorded = settings.is_public, settings.load_balancer

    def observe(self, existing: Existing) -> dict[str, ExistingResource]:
        current = existing["load-balancer"].address if "load-balancer" in existing else ""
        for zone in self._zones() if current or self._recorded else ():
            record = self._record(zone)
            for target in filter(None, (current, self._recorded)):
                if record == self._pointing_to(target):
                    parts = frozenset([CURRENT] if target == current else ())
                    return {"name": ExistingResource(zone, address=target, has=parts)}
        return {}

    def require_free(self) -> None:
        """Raise ProvisionError if no hosted zone contains the name, or if the name is in use."""
        if record := self._record(self._zone()):
            raise InventoryError(
                f"the DNS name {self._name} is in use",
                why=f"it has a record of type {record['Type']} that does not point to this cluster",
                next_step="Delete the record, or specify another name with --dns-name.",
            )

    def make(self, existing: Existing) -> ExistingResource:
        target, old = existing["load-balancer"].address, existing.get("name")
        zone = old.id if old else self._zone()
        self._change(zone, "UPSERT" if old else "CREATE", target)
        return ExistingResource(zone, address=target)

    def remove(self, existing: Existing) -> None:
        resource = existing["name"]
        if self._record(resource.id) == self._pointing_to(resource.address):
            with ignoring("NoSuchHostedZone"):
                self._change(resource.id, "DELETE", resource.address)

    def _pointing_to(self, target: str) -> dict[str, Any]:
        return {"Name": f"{self._name}.", "Type": "CNAME", "TTL": _TTL, "ResourceRecords": [{"Value": target}]}

    def _change(self, zone: str, action: str, target: str) -> None:
        changes = [{"Action": action, "ResourceRecordSet": self._pointing_to(target)}]
        self._route53.change_resource_record_sets(HostedZoneId=zone, ChangeBatch={"Changes": changes})

    def _record(self, zone: str) -> Mapping[str, Any] | None:
        """Return the name's first record. A CNAME record cannot share its name with any other."""
        listed = self._route53.list_resource_record_sets(
            HostedZoneId=zone, StartRecordName=f"{self._name}.", MaxItems="1"
        )["ResourceRecordSets"]
        return listed[0] if listed and listed[0]["Name"] == f"{self._name}." else None

    def _zones(self) -> list[str]:
        """Return the most specific hosted zones that contain the name. A public and a private one may share a name."""
        labels = self._name.split(".")
        for begin in range(1, len(labels)):
            parent = f"{'.'.join(labels[begin:])}."
            listed = self._route53.list_hosted_zones_by_name(DNSName=parent)["HostedZones"]
            if zones := [zone for zone in listed if zone["Name"] == parent]:
                zones.sort(key=lambda zone: zone["Config"]["PrivateZone"] == self._is_public)
                return [zone["Id"] for zone in zones]
        return []

    def _zone(self) -> str:
        if zones := self._zones():
            return zones[0]
        raise CloudError(
            f"{self._name} is not in any hosted zone of this account",
            why="Route53 hosts none of its parent domains",
            next_step="Create the hosted zone, or specify another name with --dns-name.",
        )
