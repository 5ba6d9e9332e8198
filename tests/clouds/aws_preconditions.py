"""
The preconditions that aws_calls.toml names. Each returns whether it is met. Runs in moto's environment.

Moto and moto_strict_ec2.py check more: unique names, idempotency tokens, and resources that instances use.
"""

import base64
import ipaddress
import math
from typing import Any

from clouds.aws_request import ADDRESSES, CPUS, VPCS, Request, settings
from moto.ec2.models.instance_types import INSTANCE_TYPES

FREE_TYPES = ("c7i-flex.large", "m7i-flex.large", "t3.micro", "t3.small", "t4g.micro", "t4g.small")
MESSAGES = {"eligible_type": "The specified instance type is not eligible for Free Tier."}
"""Messages that clients have to read, because the error code is ambiguous."""


def _groups(request: Request) -> list[Any]:
    return [group for of_vpc in request.ec2.groups.values() for group in of_vpc.values()]


def valid_block(request: Request) -> bool:
    return 16 <= ipaddress.ip_network(request.value("CidrBlock")).prefixlen <= 28


def empty_vpc(request: Request) -> bool:
    vpc = request.value("VpcId")
    subnets = [subnet for of_zone in request.ec2.subnets.values() for subnet in of_zone.values()]
    gateways = [gateway for gateway in request.ec2.internet_gateways.values() if gateway.vpc and gateway.vpc.id == vpc]
    groups = [group for group in _groups(request) if group.name != "default"]
    return not gateways and not any(resource.vpc_id == vpc for resource in (*subnets, *groups))


def no_balancer_in_subnet(request: Request) -> bool:
    return request.value("SubnetId") not in {
        s.id for balancer in request.elb.load_balancers.values() for s in balancer.subnets
    }


def no_public_instances(request: Request) -> bool:
    running = [instance for instance in request.ec2.all_instances() if instance.state in ("pending", "running")]
    return not any(instance.vpc_id == request.value("VpcId") and instance.public_ip for instance in running)


def available_nat_gateway(request: Request) -> bool:
    return all(
        request.ec2.nat_gateways[gateway_id].state == "available" for gateway_id in request.values("NatGatewayId")
    )


def started_instance(request: Request) -> bool:
    return all(
        request.ec2.get_instance(instance_id).state in ("running", "stopped")
        for instance_id in request.values("InstanceId")
    )


def unassociated_address(request: Request) -> bool:
    [address] = request.ec2.address_by_allocation(request.values("AllocationId"))
    return not address.association_id or bool(address.instance and address.instance.state == "terminated")


def cidr_notation(request: Request) -> bool:
    return all("/" in cidr for cidr in request.values("IpPermissions.IpRanges.CidrIp"))


def unreferenced_group(request: Request) -> bool:
    group = request.value("GroupId")
    rules = [rule for other in _groups(request) if other.id != group for rule in other.ingress_rules]
    in_balancers = any(group in balancer.security_groups for balancer in request.elb.load_balancers.values())
    return not in_balancers and not any(rule.source_group.get("GroupId") == group for rule in rules)


def eligible_type(request: Request) -> bool:
    return not settings["free_plan"] or request.value("InstanceType") in FREE_TYPES


def matching_architecture(request: Request) -> bool:
    image, kind = request.ec2.amis.get(request.value("ImageId")), INSTANCE_TYPES.get(request.value("InstanceType"))
    return not image or not kind or image.architecture in kind["ProcessorInfo"]["SupportedArchitectures"]


def large_enough_disk(request: Request) -> bool:
    image = request.ec2.amis.get(request.value("ImageId"))
    least = (
        {mapping["DeviceName"]: mapping["Ebs"]["VolumeSize"] for mapping in image.block_device_mappings}
        if image
        else {}
    )
    return all(
        mapping["Ebs"]["VolumeSize"] >= least.get(mapping["DeviceName"], 1)
        for mapping in request.values("BlockDeviceMappings")
    )


def small_user_data(request: Request) -> bool:
    return len(base64.b64decode(request.value("UserData") or "")) <= 16 * 1024


def _quota(code: str) -> float:
    return (settings["default_quotas"] | settings["applied_quotas"]).get(code, math.inf)


def vpc_quota(request: Request) -> bool:
    return len(request.ec2.vpcs) < _quota(VPCS)


def address_quota(request: Request) -> bool:
    return sum(not address.service_managed for address in request.ec2.addresses) < _quota(ADDRESSES)


def cpu_quota(request: Request) -> bool:
    """Applies to each launch of an on-demand instance of the standard families, unless it repeats an earlier one."""
    running = [instance for instance in request.ec2.all_instances() if instance.state in ("pending", "running")]
    kind, token = request.value("InstanceType") or "m1.small", request.value("ClientToken")
    if request.values("InstanceMarketOptions") or kind[0] not in "acdhimrtz":
        return True
    kinds = [instance.instance_type for instance in running if not instance.lifecycle]
    cpus = sum(INSTANCE_TYPES[name]["VCpuInfo"]["DefaultVCpus"] for name in (*kinds, kind) if name in INSTANCE_TYPES)
    return cpus <= _quota(CPUS) or token in {instance.client_token for instance in running}


def spot_quota(request: Request) -> bool:
    return settings["spot_quota"] or not request.values("InstanceMarketOptions")


def free_private_address(request: Request) -> bool:
    """Covers interfaces without an instance, such as those of load balancers."""
    requested = {
        (interface.get("SubnetId"), interface.get("PrivateIpAddress"))
        for interface in request.values("NetworkInterfaces")
    }
    return not any(
        (interface.subnet.id, interface.private_ip_address) in requested and not interface.instance
        for interface in request.ec2.enis.values()
    )


def one_subnet_per_zone(request: Request) -> bool:
    zones = [request.ec2.get_subnet(subnet_id).availability_zone for subnet_id in request.values("Subnets")]
    return len(zones) == len(set(zones))


def valid_health_check(request: Request) -> bool:
    interval, timeout = request.value("HealthCheckIntervalSeconds"), request.value("HealthCheckTimeoutSeconds")
    return 5 <= (interval or 30) <= 300 and 2 <= (timeout or 10) <= 120


def client_ip_kept_for_udp(request: Request) -> bool:
    disables = ("preserve_client_ip.enabled", "false") in {
        (attribute["Key"], attribute["Value"]) for attribute in request.values("Attributes")
    }
    return not disables or "UDP" not in request.elb.target_groups[request.value("TargetGroupArn")].protocol


def running_targets(request: Request) -> bool:
    instances = [target for target in request.values("Targets.Id") if target.startswith("i-")]
    return all(request.ec2.get_instance(instance_id).state == "running" for instance_id in instances)


def role_in_profile(request: Request) -> bool:
    profile = request.iam.get_instance_profile(request.value("InstanceProfileName"))
    return request.value("RoleName") in {role.name for role in profile.roles}
