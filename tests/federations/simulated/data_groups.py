"""Applications in several namespaces: a front end in `wiki`, which uses the database of the other simulations."""

from cluster.api.resources import NAMESPACES
from cluster.machinery.objects import copy_object
from tests.federations.simulated import data_applications as manifests
from tests.federations.simulated.data_applications import Manifest
from tests.federations.simulated.data_history import DataHistory
from tests.federations.simulated.data_sites import NAME, NAMESPACE

FRONT = "wiki"


def front_end(claims: tuple[str, ...] = (), host: str = f"{NAME}.{NAMESPACE}") -> list[Manifest]:
    kind, web = manifests.deployment("web", claims=claims)
    web["spec"]["template"]["spec"]["containers"][0]["env"] = [{"name": "DATABASE", "value": f"{host}:5432"}]
    return [*map(manifests.claim, claims), (kind, web)]


async def install_in(history: DataHistory, namespace: str, objects: list[Manifest], cluster: str = "east") -> None:
    """Apply the objects straight to a member."""
    member = history.commands.members[cluster]
    for kind, manifest in ((NAMESPACES, {"metadata": {"name": namespace}}), *objects):
        metadata = manifest["metadata"] | ({"namespace": namespace} if kind.namespaced else {})
        obj = {"apiVersion": kind.api_version, "kind": kind.kind, **manifest, "metadata": metadata}
        await member.apply(kind, copy_object(obj), field_manager="helm")
