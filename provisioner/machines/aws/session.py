"""
AWS clients, and the translation of AWS errors into CloudError.

boto3 is imported only here and lazily, because importing it takes half a second.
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
"""Errors caused by eventual consistency: a new resource may not be visible everywhere yet."""


class Session:
    """Clients for one account and region. Raises InventoryError if boto3, credentials or the region are missing."""

    def __init__(self, region: str, profile: str = "") -> None:
        try:
            import boto3
            from botocore.config import Config
            from botocore.exceptions import BotoCoreError
        except ImportError as error:
            raise InventoryError(
                "cannot use AWS",
                why="the package boto3 is not installed",
                next_step=f"Install it: `{install_command('aws')}`.",
            ) from error
        try:
            session = boto3.Session(region_name=region or None, profile_name=profile or None)
        except BotoCoreError as error:
            raise _no_credentials_error(error) from error
        if not session.region_name:
            raise InventoryError(
                "no AWS region specified",
                why="neither --region nor the AWS configuration sets one",
                next_step="Specify one, e.g. --region eu-central-1.",
            )
        self.region: str = session.region_name
        # Retry throttled calls with backoff, except RunInstances, which reports insufficient capacity as a 500.
        retrying = Config(connect_timeout=10, read_timeout=60, retries={"max_attempts": 8, "mode": "standard"})
        once = Config(connect_timeout=10, read_timeout=60, retries={"total_max_attempts": 1})
        self.ec2: Any = session.client("ec2", config=retrying)
        self.ec2_once: Any = session.client("ec2", config=once)
        self.elb: Any = session.client("elbv2", config=retrying)
        self.iam: Any = session.client("iam", config=retrying)
        self.route53: Any = session.client("route53", config=retrying)
        self.quotas: Any = session.client("service-quotas", config=retrying)


def code_of(error: Exception) -> str:
    """Return the AWS error code, or "" if the error is not an AWS response."""
    response = getattr(error, "response", None) or {}
    return str(response.get("Error", {}).get("Code", ""))


@contextlib.contextmanager
def translate_errors(what: str) -> Iterator[None]:
    """Convert AWS errors into the matching CloudError, keeping the AWS message."""
    from botocore.exceptions import BotoCoreError, ClientError, NoCredentialsError

    try:
        yield
    except NoCredentialsError as error:
        raise _no_credentials_error(error) from error
    except (BotoCoreError, ClientError) as error:
        code = code_of(error)
        next_step = _suggested_fix(code, getattr(error, "operation_name", ""))
        raise _error_class(code)(f"cannot {what} on AWS", why=str(error), next_step=next_step) from error


def _error_class(code: str) -> type[CloudError]:
    if code in _IN_USE:
        return InUseError
    if code in _CAPACITY:
        return CapacityError
    if code in _DENIED:
        return DeniedError
    if code == "IdempotentInstanceTerminated":
        return SpentTokenError
    return NotYetError if code in (*_LATE, *_BUSY) else CloudError


def _suggested_fix(code: str, call: str) -> str:
    """Return the suggested fix for an error code from the API operation `call`."""
    if code in _CAPACITY:
        return (
            "Run again later, or create a cluster with other --zones or more types (--instance-type "
            "m6i.large,m5.large)."
        )
    if "LimitExceeded" in code or code == "VcpuLimitExceeded":
        return "Request a higher quota in Service Quotas, or delete unneeded resources, then run again."
    if code in _DENIED:
        if "Role" in call or "InstanceProfile" in call:
            return (
                "Masters need an IAM role to manage Service load balancers. Grant these credentials the iam: "
                "permissions in policy.json, which copies from earlier releases lack, or run the same command with "
                "--control-role none."
            )
        return "Grant these credentials the permissions listed in docs/aws.md, then run again."
    if code in ("AuthFailure", "InvalidClientTokenId", "ExpiredToken", "RequestExpired"):
        return "Renew the credentials (AWS_PROFILE, or AWS_ACCESS_KEY_ID in the environment), then run again."
    return "Correct the cause, then run the same command to resume."


def _no_credentials_error(error: Exception) -> InventoryError:
    return InventoryError(
        "no usable AWS credentials",
        why=str(error),
        next_step="Specify a profile with --aws-profile, or set AWS_PROFILE or AWS_ACCESS_KEY_ID.",
    )
