"""
Clients of AWS's services, and its refusals in the words of the seam. boto3 is imported here alone, and late: half a
second, which only those pay who have machines there.
"""

import contextlib
from collections.abc import Iterator
from typing import Any

from cluster.cli_support.extras import install_command
from provisioner.errors import InventoryError
from provisioner.machines.cloud.driver import (
    CapacityError,
    CloudError,
    DeniedError,
    InUseError,
    NotYetError,
    SpentTokenError,
)

_IN_USE = (
    "DependencyViolation",
    "ResourceInUse",
    "InvalidIPAddress.InUse",
    "InvalidGroup.InUse",
    "OperationNotPermitted",
    "VolumeInUse",
)
_CAPACITY = ("InsufficientInstanceCapacity", "InsufficientHostCapacity", "Unsupported", "UnfulfillableCapacity")

_DENIED = ("UnauthorizedOperation", "AccessDenied", "AccessDeniedException")
_BUSY = ("InternalError", "RequestLimitExceeded", "ServiceUnavailable", "Throttling", "Unavailable")
_LATE = (
    "InvalidAllocationID.NotFound",
    "InvalidGroup.NotFound",
    "InvalidInstanceID.NotFound",
    "InvalidInternetGatewayID.NotFound",
    "InvalidKeyPair.NotFound",
    "InvalidRouteTableID.NotFound",
    "InvalidSubnetID.NotFound",
    "InvalidVolume.NotFound",
    "InvalidVpcID.NotFound",
    "LoadBalancerNotFound",
    "NoSuchEntity",
    "TargetGroupNotFound",
)
"""Of things that clusters are made of: what was made a moment ago may not be known everywhere."""


class Session:
    """One account and region. Raises InventoryError without boto3, credentials or region."""

    def __init__(self, region: str, profile: str = "") -> None:
        try:
            import boto3
            from botocore.config import Config
            from botocore.exceptions import BotoCoreError
        except ImportError as error:
            raise InventoryError(
                "AWS cannot be spoken to",
                why="the package boto3 is not installed",
                next_step=f"Install it: `{install_command('aws')}`.",
            ) from error
        try:
            session = boto3.Session(region_name=region or None, profile_name=profile or None)
        except BotoCoreError as error:
            raise _no_account(error) from error
        if not session.region_name:
            raise InventoryError(
                "which region?",
                why="neither --region nor the configuration of AWS's tools names one",
                next_step="Give it, as in --region eu-central-1.",
            )
        self.region: str = session.region_name
        # One that is throttled is asked again, with pauses; RunInstances never is: no capacity comes as a 500.
        patient = Config(connect_timeout=10, read_timeout=60, retries={"max_attempts": 8, "mode": "standard"})
        once = Config(connect_timeout=10, read_timeout=60, retries={"total_max_attempts": 1})
        self.ec2: Any = session.client("ec2", config=patient)
        self.ec2_once: Any = session.client("ec2", config=once)
        self.elb: Any = session.client("elbv2", config=patient)
        self.iam: Any = session.client("iam", config=patient)
        self.route53: Any = session.client("route53", config=patient)
        self.quotas: Any = session.client("service-quotas", config=patient)


def code_of(error: Exception) -> str:
    """AWS's name for what is wrong; empty for what is no answer of AWS."""
    response = getattr(error, "response", None) or {}
    return str(response.get("Error", {}).get("Code", ""))


@contextlib.contextmanager
def explained(what: str) -> Iterator[None]:
    """Raises what a refusal means, with AWS's own words."""
    from botocore.exceptions import BotoCoreError, ClientError, NoCredentialsError

    try:
        yield
    except NoCredentialsError as error:
        raise _no_account(error) from error
    except (BotoCoreError, ClientError) as error:
        code = code_of(error)
        cure = _cure(code, getattr(error, "operation_name", ""))
        raise _meaning(code)(f"AWS did not {what}", why=str(error), next_step=cure) from error


def _meaning(code: str) -> type[CloudError]:
    if code in _IN_USE:
        return InUseError
    if code in _CAPACITY:
        return CapacityError
    if code in _DENIED:
        return DeniedError
    if code == "IdempotentInstanceTerminated":
        return SpentTokenError
    return NotYetError if code in (*_LATE, *_BUSY) else CloudError


def _cure(code: str, call: str) -> str:
    """`call`: what was refused."""
    if code in _CAPACITY:
        return (
            "Run again later, or make a cluster with other --zones, or more types (--instance-type m6i.large,m5.large)."
        )
    if "LimitExceeded" in code or code == "VcpuLimitExceeded":
        return "Ask AWS for a higher quota (Service Quotas), or remove what is not needed, then run again."
    if code in _DENIED:
        if "Role" in call or "InstanceProfile" in call:
            return (
                "Masters get a role, by which they ask AWS for load balancers of Services. Give these credentials the "
                "permissions with iam: in policy.json, which copies of earlier releases lack; or do without the role: "
                "the same command with --control-role none."
            )
        return "The README lists the permissions that are needed; give them to these credentials, then run again."
    if code in ("AuthFailure", "InvalidClientTokenId", "ExpiredToken", "RequestExpired"):
        return "Renew the credentials (AWS_PROFILE, or AWS_ACCESS_KEY_ID in the environment), then run again."
    return "Correct the cause, then run again: it goes on where it was."


def _no_account(error: Exception) -> InventoryError:
    return InventoryError(
        "no account at AWS",
        why=str(error),
        next_step="Name a profile with --aws-profile, or set AWS_PROFILE or AWS_ACCESS_KEY_ID.",
    )
