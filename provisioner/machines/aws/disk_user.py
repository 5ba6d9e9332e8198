"""
The IAM user of the EBS CSI driver. Its policy covers only this cluster's instances and the volumes of its claims.

The driver cannot use an instance role, because Pods cannot reach the metadata service.
"""

import contextlib
import functools
import json
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from inventory.sources.cloud import CloudSettings
from provisioner.execution.failpoints import reach
from provisioner.journal import Journal
from provisioner.machines.aws.observe import CLUSTER_TAG, own_name
from provisioner.machines.aws.session import Session, code_of, translate_errors
from provisioner.machines.cloud.driver import DeniedError

JOURNAL_KIND = "disk-user"
KEY_ID, ACCESS_KEY = "key_id", "access_key"
"""The keys in the Secret."""
_POLICY = "hanse"
_DESCRIBED = (
    "AvailabilityZones", "Instances", "InstanceTypes", "Snapshots", "Volumes", "VolumesModifications", "VolumeStatus",
)  # fmt: skip


def driver_policy(partition: str, region: str, cluster_id: str) -> dict[str, Any]:
    """Return the policy. Root and etcd disks also have the cluster's tag, so volumes need the driver's tag too."""

    def allow(actions: str, kinds: str, condition: dict[str, Any]) -> dict[str, Any]:
        return {
            "Effect": "Allow",
            "Action": [f"ec2:{action}" for action in actions.split()],
            "Resource": [f"arn:{partition}:ec2:{region}:*:{kind}/*" for kind in kinds.split()],
            "Condition": {"StringEquals": condition},
        }

    tags = {CLUSTER_TAG: cluster_id, "ebs.csi.aws.com/cluster": "true"}
    requested = {f"aws:RequestTag/{key}": value for key, value in tags.items()}
    owned = {f"aws:ResourceTag/{key}": value for key, value in tags.items()}
    statements = [
        {"Effect": "Allow", "Action": [f"ec2:Describe{noun}" for noun in _DESCRIBED], "Resource": "*"},
        allow("CreateVolume CopyVolumes", "volume", requested),
        allow("CreateSnapshot", "snapshot", requested),
        allow("CreateTags", "volume snapshot", {"ec2:CreateAction": ["CreateVolume", "CopyVolumes", "CreateSnapshot"]}),
        allow("AttachVolume DetachVolume ModifyVolume DeleteVolume CopyVolumes CreateSnapshot", "volume", owned),
        allow("CreateVolume DeleteSnapshot", "snapshot", owned),
        allow("AttachVolume DetachVolume", "instance", {f"aws:ResourceTag/{CLUSTER_TAG}": cluster_id}),
    ]
    return {"Version": "2012-10-17", "Statement": statements}


class DriverUser:
    """See `DiskCredentials`. Every method is idempotent, blocks, and raises CloudError."""

    def __init__(self, settings: CloudSettings, journal: Journal) -> None:
        self._settings, self._journal = settings, journal
        self.name = f"{own_name(settings.cluster_id)}-disks"

    @functools.cached_property
    def _iam(self) -> Any:
        return Session(self._settings.region, self._settings.profile).iam

    def check(self) -> None:
        self._key_ids()

    def is_current(self, stored: Mapping[str, bytes]) -> bool:
        return stored.get(KEY_ID) in [key.encode() for key in self._key_ids()] and ACCESS_KEY in stored

    def created(self) -> str:
        may_exist = any(entry.kind == JOURNAL_KIND for entry in self._journal.entries())
        return f"the IAM user {self.name}" if may_exist else ""

    def _key_ids(self) -> list[str]:
        """Return the IDs of the user's access keys; none if the user does not exist."""
        keys = []
        with _calling(f"list the access keys of {self.name}"), _ignoring("NoSuchEntity"):
            keys = self._iam.list_access_keys(UserName=self.name)["AccessKeyMetadata"]
        return [key["AccessKeyId"] for key in keys]

    def issue(self) -> Mapping[str, str]:
        """Create the user if necessary, and return the ID and secret of a key that replaces all others."""
        self._create()
        self._delete_keys()  # a secret is shown only once, so a key from an interrupted run is useless
        with _calling(f"create an access key for {self.name}"):
            key = self._iam.create_access_key(UserName=self.name)["AccessKey"]
        return {KEY_ID: key["AccessKeyId"], ACCESS_KEY: key["SecretAccessKey"]}

    def _create(self) -> None:
        settings, was_requested = self._settings, self.created()
        self._journal.record_creation(JOURNAL_KIND, self.name)
        try:
            with _calling(f"create the user {self.name}"), _ignoring("EntityAlreadyExists"):
                self._iam.create_user(UserName=self.name, Tags=[{"Key": CLUSTER_TAG, "Value": settings.cluster_id}])
        except DeniedError:
            if not was_requested:  # otherwise `destroy` would need the missing permissions
                self._journal.record_removal(JOURNAL_KIND, self.name)
            raise
        policy = json.dumps(driver_policy(self._iam.meta.partition, settings.region, settings.cluster_id))
        with _calling(f"set the policy of {self.name}"):
            self._iam.put_user_policy(UserName=self.name, PolicyName=_POLICY, PolicyDocument=policy)

    def _delete_keys(self) -> None:
        for key in self._key_ids():
            with _calling(f"delete an access key of {self.name}"), _ignoring("NoSuchEntity"):
                self._iam.delete_access_key(UserName=self.name, AccessKeyId=key)

    def delete(self) -> None:
        self._delete_keys()
        with _calling(f"delete the policy of {self.name}"), _ignoring("NoSuchEntity"):
            self._iam.delete_user_policy(UserName=self.name, PolicyName=_POLICY)
        with _calling(f"delete the user {self.name}"), _ignoring("NoSuchEntity"):
            self._iam.delete_user(UserName=self.name)
        self._journal.record_removal(JOURNAL_KIND, self.name)


@contextlib.contextmanager
def _calling(what: str) -> Iterator[None]:
    reach(what)
    try:
        with translate_errors(what):
            yield
    except DeniedError as error:
        policy = Path(__file__).with_name("disk_user_policy.json")
        next_step = f"Grant these credentials the permissions in {policy}, or do without --cloud-disks."
        raise DeniedError(error.what, why=error.why, next_step=next_step) from error


@contextlib.contextmanager
def _ignoring(code: str) -> Iterator[None]:
    try:
        yield
    except Exception as error:
        if code_of(error) != code:
            raise
