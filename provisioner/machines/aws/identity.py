"""
The masters' IAM role, which lets the cluster's controllers describe its instances and manage Service load balancers.

Each resource is created with one call.
"""

import json
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from provisioner.errors import InventoryError
from provisioner.machines.aws.observe import own_name
from provisioner.machines.aws.session import Session, every, filters_for, ignoring, translate_errors
from provisioner.machines.cloud.driver import TERMINATING_STATES, CloudResource, ExistingResource
from provisioner.machines.cloud.retries import Backoff

KINDS = ("role", "role-policy", "profile", "role-in-profile")
_PROPAGATION = Backoff(timeout=120.0, interval=2.0)
"""How long it takes until a new instance profile can be attached."""
_NOT_YET = ("InvalidParameterValue", "IncorrectState", "IncorrectInstanceState")
_TRUST = {
    "Version": "2012-10-17",
    "Statement": [{"Effect": "Allow", "Principal": {"Service": "ec2.amazonaws.com"}, "Action": "sts:AssumeRole"}],
}
POLICY = "hanse"


class Identities:
    """Manages one cluster's IAM role and instance profile."""

    def __init__(self, session: Session, cluster_id: str) -> None:
        self._session = session
        self._cluster_id, self._name = cluster_id, own_name(cluster_id)

    def make(self, kind: str, tags: list[dict[str, str]]) -> ExistingResource:
        """Create a resource of one of the KINDS."""
        iam, name = self._session.iam, self._name
        if kind == "role":
            iam.create_role(RoleName=name, AssumeRolePolicyDocument=json.dumps(_TRUST), Tags=tags)
        elif kind == "role-policy":
            document = control_policy(self._cluster_id)
            iam.put_role_policy(RoleName=name, PolicyName=POLICY, PolicyDocument=json.dumps(document))
        elif kind == "profile":
            iam.create_instance_profile(InstanceProfileName=name, Tags=tags)
        else:
            iam.add_role_to_instance_profile(InstanceProfileName=name, RoleName=name)
        return ExistingResource(name)

    def attach(self, resource: CloudResource, existing: Mapping[str, ExistingResource]) -> ExistingResource:
        """Attach the profile to a master, retrying until the instance runs and IAM has propagated the profile."""
        machine = existing[f"machine/{resource.name.partition('/')[2]}"].id
        profile = {"Name": resource.settings["profile"] or self._name}
        for pause in _PROPAGATION.pauses():
            with ignoring(*_NOT_YET):
                self._session.ec2.associate_iam_instance_profile(IamInstanceProfile=profile, InstanceId=machine)
                return ExistingResource(machine)
            if observe_given(self._session, {resource.name: ExistingResource(machine)}):  # an earlier call succeeded
                return ExistingResource(machine)
            time.sleep(pause)
        self._session.ec2.associate_iam_instance_profile(IamInstanceProfile=profile, InstanceId=machine)
        return ExistingResource(machine)

    def require_profile(self, name: str) -> None:
        """Raise InventoryError if the user's profile does not exist. The credentials may not be allowed to read it."""
        with translate_errors("read the instance profile"), ignoring("AccessDenied"):
            with ignoring("NoSuchEntity"):
                self._session.iam.get_instance_profile(InstanceProfileName=name)
                return
            raise InventoryError(
                f"the instance profile {name} does not exist",
                why="IAM has no profile with that name in this account",
                next_step="Specify another with --control-role, or omit the option to have a role created.",
            )


def control_policy(cluster_id: str) -> dict[str, Any]:
    """Return the role's policy. It allows changes only to the cluster's Service load balancers and node ports."""
    text = Path(__file__).with_name("control_policy.json").read_text()
    policy: dict[str, Any] = json.loads(text.replace("CLUSTER_ID", cluster_id))
    return policy


def policy_text(policy: Mapping[str, Any]) -> str:
    """Return a policy in a form that can be compared."""
    return json.dumps(policy, sort_keys=True)


def observe_identity(session: Session, cluster_id: str) -> dict[str, ExistingResource]:
    """Look up the role and profile by name, because IAM has no filters."""
    name, existing, role = own_name(cluster_id), {}, None
    with ignoring("NoSuchEntity"):
        role = session.iam.get_role(RoleName=name)
    if role:
        existing["role"] = ExistingResource(name)
        if POLICY in every(session.iam, "list_role_policies", "PolicyNames", RoleName=name):
            existing["role-policy"] = ExistingResource(name)
            with ignoring("AccessDenied"):  # an operator's IAM policy from Hanse 0.1.0 lacks this call
                document = session.iam.get_role_policy(RoleName=name, PolicyName=POLICY)["PolicyDocument"]
                existing["role-policy"] = ExistingResource(name, has=frozenset([policy_text(document)]))
    with ignoring("NoSuchEntity"):
        profile = session.iam.get_instance_profile(InstanceProfileName=name)
        existing["profile"] = ExistingResource(name)
        if profile["InstanceProfile"]["Roles"]:
            existing["role-in-profile"] = ExistingResource(name)
    return existing


def observe_given(session: Session, machines: Mapping[str, ExistingResource]) -> dict[str, ExistingResource]:
    """Return the profile associations of `machines`, which maps resource names to existing instances."""
    names = {
        machine.id: name.partition("/")[2]
        for name, machine in machines.items()
        if machine.state not in TERMINATING_STATES
    }
    call, key = "describe_iam_instance_profile_associations", "IamInstanceProfileAssociations"
    instance_ids = [
        association["InstanceId"]
        for wanted in filters_for("instance-id", names)
        for association in every(session.ec2, call, key, Filters=[wanted])
    ]
    return {
        f"role-of/{names[instance_id]}": ExistingResource(instance_id)
        for instance_id in instance_ids
        if instance_id in names
    }
