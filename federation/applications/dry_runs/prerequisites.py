"""Copies the cluster-scoped objects that a standby or the target of a move lacks, if a copy is all that it needs."""

from collections.abc import Sequence

from cluster.api.resources import Resource, named
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.applications.changes.creation import Created, create_objects
from cluster.data.applications.selection import list_all
from cluster.data.errors import BackupError
from cluster.data.kinds import DEFINITIONS, title_of
from cluster.machinery.objects import Object
from federation.applications.dry_runs.refusals import Refusal

_KINDS = (named("priorityclasses.scheduling.k8s.io"), named("runtimeclasses.node.k8s.io"), DEFINITIONS)
_NAMES = {name: kind for kind in _KINDS for name in (kind.kind.lower(), kind.plural, kind.qualified)}
_NAMES["crd"] = DEFINITIONS


def copy_command(refusal: Refusal, source: str, target: str) -> str:
    """Return the command that gives the target what it lacks, or an empty string."""
    missing = refusal.missing
    if missing is None or (kind := _NAMES.get(missing.kind.lower())) is None:
        return ""
    name = "crd" if kind is DEFINITIONS else missing.kind.lower()
    return f"federate migrate move {name}/{missing.name} --copy --from {source} --to {target}"


async def copy_prerequisites(source: ApiClient, target: ApiClient, names: Sequence[str]) -> Created:
    """Create the objects KIND/NAME in the target, unless it has them. Raises BackupError or ApiError."""
    return await create_objects(target, [await _read(source, name) for name in names], "")


async def _read(source: ApiClient, text: str) -> Object:
    prefix, _, name = text.partition("/")
    if (kind := _NAMES.get(prefix.lower())) is None or not name:
        raise BackupError(f"{text!r} is not priorityclass/NAME, runtimeclass/NAME or crd/NAME")
    if (found := await _find(source, kind, name)) is None:
        raise BackupError(f"the source has no {kind.kind} {name}")
    obj = {**found, "apiVersion": kind.api_version, "kind": kind.kind}
    if kind is DEFINITIONS and (obj["spec"].get("conversion") or {}).get("strategy") == "Webhook":
        raise BackupError(f"{title_of(obj)} needs a conversion webhook", "Install its operator in the target instead.")
    obj.pop("globalDefault", None)  # it would change the priority of the target's other Pods
    return obj


async def _find(source: ApiClient, kind: Resource, name: str) -> Object | None:
    """A cluster that lacks a definition does not know its plural, so KIND.GROUP names one too."""
    if kind is not DEFINITIONS or name.islower():
        return await get_or_none(source, kind, name)
    listed = await list_all(source, kind)
    return next((each for each in listed if f"{each['spec']['names']['kind']}.{each['spec']['group']}" == name), None)
