"""An IAM user with one policy and one access key, for a service of a cluster."""

import contextlib
import functools
import json
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, ClassVar

from inventory.sources.cloud import CloudSettings
from provisioner.execution.failpoints import reach
from provisioner.journal import Journal
from provisioner.machines.aws.identity import POLICY
from provisioner.machines.aws.observe import CLUSTER_TAG, own_name
from provisioner.machines.aws.session import Session, ignoring, translate_errors
from provisioner.machines.cloud.driver import DeniedError


class IamUser(ABC):
    """See `DiskCredentials`. Every method is idempotent, blocks, and raises CloudError."""

    suffix: ClassVar[str]
    journal_kind: ClassVar[str]
    key_names: ClassVar[tuple[str, str]]
    """The names under which the ID and the secret of the access key are stored."""
    operator_policy: ClassVar[str]
    """The file with the permissions to manage this user."""
    alternative: ClassVar[str]
    """What an operator without those permissions can do."""

    def __init__(self, settings: CloudSettings, journal: Journal) -> None:
        self._settings, self._journal = settings, journal
        self.name = f"{own_name(settings.cluster_id)}-{self.suffix}"

    @abstractmethod
    def policy(self, partition: str) -> dict[str, Any]:
        """Return what the user may do."""

    @functools.cached_property
    def _iam(self) -> Any:
        return Session(self._settings.region, self._settings.profile).iam

    def check(self) -> None:
        self._key_ids()

    def is_current(self, stored: Mapping[str, bytes]) -> bool:
        return (
            stored.get(self.key_names[0]) in [key.encode() for key in self._key_ids()] and self.key_names[1] in stored
        )

    def created(self) -> str:
        may_exist = any(entry.kind == self.journal_kind for entry in self._journal.entries())
        return f"the IAM user {self.name}" if may_exist else ""

    def _key_ids(self) -> list[str]:
        """Return the IDs of the user's access keys; none if the user does not exist."""
        keys = []
        with self._calling(f"list the access keys of {self.name}"), ignoring("NoSuchEntity"):
            keys = self._iam.list_access_keys(UserName=self.name)["AccessKeyMetadata"]
        return [key["AccessKeyId"] for key in keys]

    def issue(self) -> Mapping[str, str]:
        """Create the user if necessary, and return the ID and secret of a key that replaces all others."""
        self._create()
        self._delete_keys()  # a secret is shown only once, so a key from an interrupted run is useless
        with self._calling(f"create an access key for {self.name}"):
            key = self._iam.create_access_key(UserName=self.name)["AccessKey"]
        return {self.key_names[0]: key["AccessKeyId"], self.key_names[1]: key["SecretAccessKey"]}

    def _create(self) -> None:
        settings, was_requested = self._settings, self.created()
        self._journal.record_creation(self.journal_kind, self.name)
        try:
            with self._calling(f"create the user {self.name}"), ignoring("EntityAlreadyExists"):
                self._iam.create_user(UserName=self.name, Tags=[{"Key": CLUSTER_TAG, "Value": settings.cluster_id}])
        except DeniedError:
            if not was_requested:  # otherwise `destroy` would need the missing permissions
                self._journal.record_removal(self.journal_kind, self.name)
            raise
        policy = json.dumps(self.policy(self._iam.meta.partition))
        with self._calling(f"set the policy of {self.name}"):
            self._iam.put_user_policy(UserName=self.name, PolicyName=POLICY, PolicyDocument=policy)

    def _delete_keys(self) -> None:
        for key in self._key_ids():
            with self._calling(f"delete an access key of {self.name}"), ignoring("NoSuchEntity"):
                self._iam.delete_access_key(UserName=self.name, AccessKeyId=key)

    def delete(self) -> None:
        self._delete_keys()
        with self._calling(f"delete the policy of {self.name}"), ignoring("NoSuchEntity"):
            self._iam.delete_user_policy(UserName=self.name, PolicyName=POLICY)
        with self._calling(f"delete the user {self.name}"), ignoring("NoSuchEntity"):
            self._iam.delete_user(UserName=self.name)
        self._journal.record_removal(self.journal_kind, self.name)

    @contextlib.contextmanager
    def _calling(self, what: str) -> Iterator[None]:
        reach(what)
        try:
            with translate_errors(what):
                yield
        except DeniedError as error:
            policy = Path(__file__).with_name(self.operator_policy)
            next_step = f"Grant these credentials the permissions in {policy}, or {self.alternative}."
            raise DeniedError(error.what, why=error.why, next_step=next_step) from error
