"""A cloud that keeps its resources in memory."""

import itertools
import threading
from collections.abc import Mapping

from inventory.sources.cloud import MADE, CloudSettings
from provisioner.machines.aws.cluster_resources import KINDS
from provisioner.machines.cloud.driver import CloudResource, ExistingResource

SETTINGS = CloudSettings(
    cluster_id="0", region="r", zones=("r-a", "r-b"), instance_type="t", image="i", control_role=MADE
)
OF_MACHINES = ("address-of", "role-of")


class MemoryCloud:
    """Supports idempotency tokens for machines, like AWS. Any other resource is duplicated if it is created twice."""

    kinds = KINDS

    def __init__(self) -> None:
        self.things: list[tuple[str, ExistingResource]] = []
        self._tokens: dict[str, ExistingResource] = {}
        self._ids = itertools.count(1)
        self._lock = threading.Lock()  # resources are created and removed in threads

    def observe(self) -> dict[str, ExistingResource]:
        return dict(self.things)

    def make(self, thing: CloudResource, existing: Mapping[str, ExistingResource], token: str) -> ExistingResource:
        if thing.kind == "machine" and token in self._tokens:
            return self._tokens[token]
        resource = ExistingResource(str(next(self._ids)))
        if thing.kind == "role-of":  # the association has the machine's ID
            resource = existing[f"machine/{thing.name.partition('/')[2]}"]
        self._tokens[token] = resource
        with self._lock:
            self.things.append((thing.name, resource))
        return resource

    def remove(self, name: str, existing: Mapping[str, ExistingResource]) -> None:
        if name.startswith("role-of/"):
            return
        kind, _, host = name.partition("/")
        ending = {name} | ({f"{prefix}/{host}" for prefix in OF_MACHINES} if kind == "machine" else set())
        with self._lock:
            self.things = [(known, resource) for known, resource in self.things if known not in ending]

    def leftovers(self, existing: Mapping[str, ExistingResource]) -> tuple[()]:
        return ()

    def former_disks(self) -> tuple[()]:
        return ()
