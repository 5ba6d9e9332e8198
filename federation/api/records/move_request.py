"""The typed form of the spec of a Move. Pure."""

import msgspec

from cluster.machinery.names import dns_label, dns_subdomain
from cluster.machinery.objects import Object, kind_name
from federation.api.records.operation import Operation
from federation.api.refs import Ref
from federation.api.stored import Stored

ROLLBACK, ROLLBACK_LEAVING_DATA = "Rollback", "RollbackLeavingData"
"""The values of `spec.cancel`."""


class Request(Stored, frozen=True):
    """What a move moves."""

    source: str
    target: str
    namespace: str
    objects: tuple[str, ...] = ()
    """RESOURCE/NAME of federated objects. Empty for the whole namespace."""
    with_data: bool = False
    leave_data: bool = False
    excluded: tuple[str, ...] = ()
    """KIND.GROUP or KIND.GROUP/NAME."""
    storage_classes: dict[str, str] = msgspec.field(default_factory=dict)
    privileged: bool = False

    @property
    def keeps_running(self) -> bool:
        """Whether the source runs until the target is ready, so that only policies change."""
        return bool(self.objects) and not self.with_data

    @property
    def mistake(self) -> str:
        mistakes = {
            f"{self.namespace!r} is not the name of a namespace": dns_label(self.namespace),
            "--with-data and --leave-data exclude each other": self.with_data and self.leave_data,
            "--exclude applies only to a namespace": self.excluded and self.objects,
            "--privileged applies only to a namespace": self.privileged and self.objects,
            "--storage-class must have the form OLD=NEW": any(map(dns_subdomain, self.storage_classes.values())),
            "--storage-class needs --with-data or a namespace": self.storage_classes and self.keeps_running,
        }
        return next((message for message, applies in mistakes.items() if applies), "")

    def excludes(self, ref: Ref) -> bool:
        kind = kind_name(ref.group, ref.kind)
        return kind in self.excluded or f"{kind}/{ref.name}" in self.excluded

    @property
    def subject(self) -> str:
        """The arguments that identify the move."""
        what = f"{' '.join(self.objects)} -n {self.namespace}" if self.objects else f"namespace/{self.namespace}"
        return f"{what} --from {self.source} --to {self.target}"

    @property
    def command(self) -> str:
        options = ["--with-data"] * self.with_data + ["--leave-data"] * self.leave_data
        options += ["--privileged"] * self.privileged
        options += [f"--exclude {excluded}" for excluded in self.excluded]
        options += [f"--storage-class {old}={new}" for old, new in self.storage_classes.items()]
        return " ".join(["federate migrate move", self.subject, *options])


class RepositoryRef(Stored, frozen=True):
    url: str
    secret_name: str


class Settings(Stored, frozen=True):
    """The fields of `spec.move` that say how it moves."""

    repository: RepositoryRef | None = None
    image: str = ""
    timeout_seconds: int = 300
    """The limit of each wait. Copies have none."""


def request_of(operation: Operation) -> Request:
    spec = operation.spec
    fields = {"namespace": operation.namespace, "source": spec.source, "target": spec.target}
    return msgspec.convert((spec.move or {}) | fields, Request)


def settings_of(operation: Operation) -> Settings:
    return msgspec.convert(operation.spec.move, Settings)


def spec_of(request: Request, settings: Settings) -> Object:
    move = request.as_json() | settings.as_json()
    return {"type": "Move", "from": move.pop("source"), "to": move.pop("target"), "move": move}
