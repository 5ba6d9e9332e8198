"""
EC2 and load balancer rules that moto does not enforce. Imported by moto_strict.py.

Repeating a client token returns the first instance, and fails if the parameters differ. Resources in use cannot be
deleted or reassigned. Creating a load balancer or listener again returns the first one. One instance type
never has capacity. Only the most recently terminated instances are listed.
Source: the EC2 API, "Ensuring idempotency"; DeleteSubnet, DeleteSecurityGroup, CreateLoadBalancer.
"""

import ipaddress
from typing import Any

from moto.ec2.exceptions import DependencyViolationError, EC2ClientError
from moto.ec2.models import EC2Backend
from moto.elbv2.models import ELBv2Backend

_run, _delete_subnet, _delete_group = (
    EC2Backend.run_instances,
    EC2Backend.delete_subnet,
    EC2Backend.delete_security_group,
)
_balance, _group_targets = ELBv2Backend.create_load_balancer, ELBv2Backend.create_target_group
_listen = ELBv2Backend.create_listener
SCARCE = "x1e.xlarge"
"""An instance type that never has capacity."""
TAKEN = "simulation/taken-back"
SHOWN = 4
"""The number of terminated instances that are still listed."""
_made: dict[str, tuple[str, Any]] = {}
"""The request and its reservation, by client token."""


def run_instances(self: Any, image_id: str, count: int, user_data: Any, groups: Any, **more: Any) -> Any:
    if more.get("instance_type") == SCARCE:
        raise EC2ClientError("InsufficientInstanceCapacity", "We currently do not have sufficient capacity")
    token = more.get("client_token") or ""
    asked = repr((image_id, count, user_data, groups, sorted(more.items(), key=str)))
    if token in _made:
        before, reservation = _made[token]
        if before != asked:
            raise EC2ClientError("IdempotentParameterMismatch", "The client token was used with other parameters")
        if any(instance.state == "terminated" for instance in reservation.instances):
            raise EC2ClientError("IdempotentInstanceTerminated", "The instance of this client token is terminated")
        return reservation
    requested = {nic.get("PrivateIpAddress") for nic in more.get("nics") or ()}
    subnets = {nic.get("SubnetId") for nic in more.get("nics") or ()}
    for nic in (
        nic for instance in _active_instances(self) for nic in instance.nics.values() if nic.subnet.id in subnets
    ):
        if nic.private_ip_address in requested:
            raise EC2ClientError("InvalidIPAddress.InUse", f"Address {nic.private_ip_address} is in use.")
    reservation = _run(self, image_id, count, user_data, groups, **more)
    if token:
        _made[token] = asked, reservation
    _drop_terminated(self)
    return reservation


def _drop_terminated(self: Any) -> None:
    """Drop old terminated instances, as AWS does after an hour."""
    every = self.reservations.copy().items()  # copied because other requests run concurrently
    ended = [
        name
        for name, reservation in every
        if reservation.instances and all(i.state == "terminated" for i in reservation.instances)
    ]
    for name in ended[:-SHOWN]:
        self.reservations.pop(name, None)


def _active_instances(self: Any) -> list[Any]:
    return [instance for instance in self.all_instances() if instance.state not in ("terminated", "shutting-down")]


def delete_subnet(self: Any, subnet_id: str) -> Any:
    if any(nic.subnet.id == subnet_id for instance in _active_instances(self) for nic in instance.nics.values()):
        raise DependencyViolationError(f"The subnet '{subnet_id}' has dependencies and cannot be deleted.")
    return _delete_subnet(self, subnet_id)


def delete_security_group(self: Any, name: str | None = None, group_id: str | None = None) -> Any:
    for instance in _active_instances(self):
        if any(group.id == group_id for nic in instance.nics.values() for group in nic.group_set):
            raise DependencyViolationError(f"resource {group_id} has a dependent object")
    return _delete_group(self, name, group_id)


def create_load_balancer(self: Any, name: str, *arguments: Any, **more: Any) -> Any:
    known = next((balancer for balancer in self.load_balancers.values() if balancer.name == name), None)
    if known is None:
        known = _balance(self, name, *arguments, **more)
        # Avoid DNS lookups of made-up names: the API's load balancer is named by the address of its network's router,
        # where tests can forward connections. A Service's load balancer needs a real DNS name.
        router = str(ipaddress.ip_network(known.subnets[0].cidr_block)[1])
        known.dns_name = router if name.startswith("hanse-") else f"{name}.invalid"
    return known


def create_target_group(self: Any, name: str, **more: Any) -> Any:
    known = next((group for group in self.target_groups.values() if group.name == name), None)
    return known or _group_targets(self, name, **more)


def create_listener(self: Any, load_balancer_arn: str, protocol: str, port: Any, *arguments: Any, **more: Any) -> Any:
    balancer = self.load_balancers.get(load_balancer_arn)
    known = next(
        (listener for listener in (balancer.listeners.values() if balancer else ()) if listener.port == port), None
    )
    return known or _listen(self, load_balancer_arn, protocol, port, *arguments, **more)


def describe_spot_instance_requests(self: Any, filters: Any = None, spot_instance_ids: Any = None) -> list[Any]:
    """Return the requests of running Spot Instances. Instances tagged TAKEN have an interruption notice."""
    requests = []
    for instance in (candidate for candidate in _active_instances(self) if candidate.lifecycle == "spot"):
        taken = any(tag["key"] == TAKEN for tag in instance.get_tags())
        code = "marked-for-termination" if taken else "fulfilled"
        if code in (filters or {}).get("status-code", (code,)):
            requests.append({"InstanceId": instance.id, "State": "active", "Status": {"Code": code}})
    return requests


EC2Backend.describe_spot_instance_requests = describe_spot_instance_requests
EC2Backend.run_instances = run_instances
EC2Backend.delete_subnet = delete_subnet
EC2Backend.delete_security_group = delete_security_group
ELBv2Backend.create_load_balancer = create_load_balancer
ELBv2Backend.create_listener = create_listener
ELBv2Backend.create_target_group = create_target_group
