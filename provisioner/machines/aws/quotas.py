"""Check the account's quotas before creating anything, because a partial cluster also costs money."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from provisioner.machines.aws.observe import instances_matching
from provisioner.machines.aws.session import Session, every, ignoring, translate_errors
from provisioner.machines.cloud.driver import CloudResource


@dataclass(frozen=True, slots=True)
class Quota:
    """A quota in Service Quotas."""

    service: str
    code: str
    what: str


VPCS = Quota("vpc", "L-F678F1CE", "VPCs")
ADDRESSES = Quota("ec2", "L-0263D0A3", "Elastic IP addresses")
CPUS = Quota("ec2", "L-1216C47A", "vCPUs of on-demand instances")


def is_standard(instance_type: str) -> bool:
    """Return whether the type counts against CPUS. Families such as G, P, X and Inf have their own quotas."""
    return instance_type[0] in "acdhimrtz" and not instance_type.startswith(("dl", "hpc", "inf", "mac", "trn"))


def shortages(needed: Mapping[Quota, int], used: Mapping[Quota, int], allowed: Mapping[Quota, int]) -> list[str]:
    """Return a message for each quota that would be exceeded. Quotas with unknown limits are ignored. Pure."""
    return [
        f"{quota.what}: {used[quota]} of {allowed[quota]} are in use, and {need} more are needed"
        f" ({quota.service}/{quota.code})"
        for quota, need in needed.items()
        if need and quota in allowed and used[quota] + need > allowed[quota]
    ]


def find_shortages(session: Session, cloud_resources: Sequence[CloudResource]) -> list[str]:
    """Check the quotas for creating the given resources. Raises CloudError."""
    types = [
        resource.settings["type"]
        for resource in cloud_resources
        if resource.kind == "machine" and not resource.settings["spot"] and is_standard(resource.settings["type"])
    ]
    kinds = [resource.kind for resource in cloud_resources]
    addresses = kinds.count("address") + kinds.count("nat-address")
    needed = {VPCS: kinds.count("vpc"), ADDRESSES: addresses, CPUS: len(types)}
    allowed = {quota: limit for quota, need in needed.items() if need and (limit := _limit(session, quota)) is not None}
    if not allowed:
        return []
    with translate_errors("read quota usage"):
        if types:
            reported = every(session.ec2, "describe_instance_types", "InstanceTypes", InstanceTypes=sorted(set(types)))
            size = {description["InstanceType"]: description["VCpuInfo"]["DefaultVCpus"] for description in reported}
            needed[CPUS] = sum(size[instance_type] for instance_type in types)
        used = {
            VPCS: len(every(session.ec2, "describe_vpcs", "Vpcs")),
            ADDRESSES: sum(
                not address.get("ServiceManaged") for address in session.ec2.describe_addresses()["Addresses"]
            ),
            CPUS: _cpus_in_use(session),
        }
    return shortages(needed, used, allowed)


def _limit(session: Session, quota: Quota) -> int | None:
    """Return the limit, or None if access is denied or AWS does not report it."""
    from botocore.exceptions import BotoCoreError, ClientError

    quota_key = {"ServiceCode": quota.service, "QuotaCode": quota.code}
    try:
        # The first call fails for a quota that has only its default value.
        with ignoring("NoSuchResourceException"):
            return int(session.quotas.get_service_quota(**quota_key)["Quota"]["Value"])
        return int(session.quotas.get_aws_default_service_quota(**quota_key)["Quota"]["Value"])
    except (BotoCoreError, ClientError):
        return None


def _cpus_in_use(session: Session) -> int:
    running = [{"Name": "instance-state-name", "Values": ["pending", "running"]}]
    cpus = 0
    for instance in instances_matching(session, running):
        cores = instance.get("CpuOptions") or {}
        if instance.get("InstanceLifecycle") != "spot" and is_standard(instance["InstanceType"]):
            cpus += int(cores.get("CoreCount", 1)) * int(cores.get("ThreadsPerCore", 1))
    return cpus
