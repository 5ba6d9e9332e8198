"""Plans the CRDs that the federation needs to store an application's custom resources, and a standby to run them."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from cluster.api.resources import Resource
from cluster.client.rest import ApiClient
from cluster.data.applications.carrying.table import LOCAL
from cluster.data.applications.objects import HELM_NAMESPACE, cleaned
from cluster.data.applications.selection import list_all
from cluster.data.kinds import DEFINITIONS
from cluster.machinery.manifests import MODE_LABEL
from cluster.machinery.objects import Object, annotations_of, labels_of, name_of
from federation.applications.command.options import rejected
from federation.membership.retention.marks import is_managed


@dataclass(frozen=True, slots=True)
class Definitions:
    local: Sequence[Object] = ()
    """For the federation."""
    missing: Sequence[tuple[str, Object]] = ()
    """Each with a standby that lacks it."""

    def names_by_standby(self) -> dict[str, list[str]]:
        names: dict[str, list[str]] = {}
        for standby, name in sorted((standby, name_of(obj)) for standby, obj in self.missing):
            names.setdefault(standby, []).append(name)
        return names


async def plan_definitions(
    federation: ApiClient,
    member: ApiClient,
    standbys: Mapping[str, ApiClient],
    groups: Collection[str],
    unknown: Collection[Resource],
    promoted: Collection[str],
) -> Definitions:
    """
    Plan the CRDs of whole API groups, because an upgrade may add an object of any of their kinds.

    The federation does not serve the `unknown` resources, and takes over the `promoted` CRDs. Raises WrongInputError.
    """
    if not (groups := {*groups, *(resource.group for resource in unknown)}):
        return Definitions()
    listed = [obj for obj in await list_all(member, DEFINITIONS) if obj["spec"]["group"] in groups]
    stored, versions = await _names(federation), {resource.qualified: resource.version for resource in unknown}
    for resource in sorted(unknown, key=lambda resource: resource.qualified):
        if resource.qualified in stored or resource.qualified not in map(name_of, listed):
            why = f"the federation does not serve {resource.kind} in {resource.api_version}"
            raise rejected(why, f"Define that version there, or label these objects {LOCAL}=true to leave them out.")
    own = [obj for obj in listed if name_of(obj) not in promoted and not is_managed(obj)]
    present = {cluster: await _names(client) for cluster, client in standbys.items()}
    return Definitions(
        [_local(obj, versions.get(name_of(obj), "")) for obj in own if name_of(obj) not in stored],
        [(cluster, _copy(obj)) for cluster, names in present.items() for obj in own if name_of(obj) not in names],
    )


async def _names(client: ApiClient) -> set[str]:
    return set(map(name_of, (await client.list(DEFINITIONS, metadata_only=True)).get("items") or ()))


def _copy(definition: Object) -> Object:
    copy = cleaned(definition, annotations_of(definition).get(HELM_NAMESPACE, ""))
    labels_of(copy).pop(MODE_LABEL, None)  # the standby's addon manager would prune it
    return copy


def _local(definition: Object, version: str) -> Object:
    """The members' operators keep managing their own CRDs. The federation cannot call a conversion webhook."""
    chosen = (
        each for each in definition["spec"]["versions"] if (each["name"] == version if version else each["storage"])
    )
    spec = {name: value for name, value in definition["spec"].items() if name != "conversion"}
    approval = {key: value for key, value in annotations_of(definition).items() if key == "api-approved.kubernetes.io"}
    metadata = {"name": name_of(definition), "labels": {LOCAL: "true"}, "annotations": approval}
    spec["versions"] = [{**each, "storage": True} for each in chosen]
    return {"apiVersion": DEFINITIONS.api_version, "kind": DEFINITIONS.kind, "metadata": metadata, "spec": spec}
