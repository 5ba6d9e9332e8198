"""Finds the Helm releases of a namespace in a member, and reads which objects their records describe."""

import base64
import re
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

import orjson

from cluster.api.resources import CONFIG_MAPS, SECRETS, Resource
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.applications.carrying.table import is_helm_record
from cluster.data.applications.helm_records import read_release
from cluster.data.applications.objects import HELM_NAME
from cluster.data.applications.selection import list_all
from cluster.data.kinds import kind_of
from cluster.machinery import yaml_document
from cluster.machinery.manifests import MAX_DEPTH
from cluster.machinery.names import dns_label, dns_subdomain
from cluster.machinery.objects import Object, annotations_of, key_of, kind_name, labels_of, name_of
from federation.api.refs import group_of
from federation.applications.command.authors import Kinds
from federation.applications.command.options import rejected
from federation.membership.gitops import deployer_of
from federation.membership.retention.marks import is_managed

_FLUX = "helm.toolkit.fluxcd.io"
_READ = frozenset({"namespace", "manifest", "hooks"})
_GROUP = re.compile(r"""^ {2,4}group: *["']?([a-z0-9.-]+)""", re.MULTILINE)
_SEPARATOR = re.compile(r"^---.*$", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Releases:
    records: Sequence[Object] = field(default=(), repr=False)
    """Those that the federation is to get, oldest first."""
    stay: bool = False
    """A GitOps tool would install the release again if the member lacked its records."""
    current: Sequence[Object] = field(default=(), repr=False)
    """The objects and hooks of each release's last revision. Those of namespaced kinds have their namespace."""
    described: Sequence[Object] = field(default=(), repr=False)
    """Those of all revisions, which a rollback would create."""
    unreadable: Sequence[Object] = field(default=(), repr=False)
    groups: Collection[str] = ()
    """The API groups of the CRDs in the charts' folders `crds`."""

    @property
    def names(self) -> list[str]:
        return sorted(set(map(_release_of, self.records)))


def record_kind(record: Object) -> Resource:
    return SECRETS if record["kind"] == SECRETS.kind else CONFIG_MAPS


def _release_of(record: Object) -> str:
    return labels_of(record).get("name", "")


def _revision(record: Object) -> str:
    return labels_of(record).get("version", "").zfill(10)


async def read_releases(
    federation: ApiClient, cluster: str, member: ApiClient, kinds: Kinds, objects: Sequence[Object]
) -> Releases:
    """`kinds` are those of the federation and of the member. Raises WrongInputError or ApiError."""
    unowned = [obj for obj in objects if not obj["metadata"].get("ownerReferences")]
    records = sorted([*filter(is_helm_record, unowned), *await _flux_records(member, kinds, unowned)], key=_revision)
    stay = any(deployer_of(_as_unmanaged(obj)) for obj in unowned)
    own = {annotations_of(obj).get(HELM_NAME) for obj in unowned if not is_managed(obj)}
    wanted = []
    for home in sorted({(key_of(record).namespace, _release_of(record)) for record in records}):
        history = [record for record in records if (key_of(record).namespace, _release_of(record)) == home]
        stored = await _records_in(federation, *home)
        if stay and stored and home[1] not in own:  # the tool has continued the release at the federation
            wanted += [record for record in history if _revision(record) > max(map(_revision, stored))]
        else:
            _check_history(cluster, history, stored)
            wanted += history
    return _with_contents(wanted, stay, kinds)


def _as_unmanaged(obj: Object) -> Object:
    """Return a federated copy as it was before its takeover, which has removed the tool's field manager."""
    labels = {key: value for key, value in labels_of(obj).items() if not key.startswith("federation.hanse.io/")}
    return {**obj, "metadata": {**obj["metadata"], "labels": labels}}


async def _records_in(client: ApiClient, namespace: str, release: str) -> list[Object]:
    listed = [obj for kind in (SECRETS, CONFIG_MAPS) for obj in await list_all(client, kind, namespace, "owner=helm")]
    return [obj for obj in listed if is_helm_record(obj) and _release_of(obj) == release]


async def _flux_records(member: ApiClient, kinds: Kinds, objects: Sequence[Object]) -> list[Object]:
    """Return the records that Flux keeps in other namespaces. By default, that is the one of the HelmRelease."""
    resource = next((each for each in kinds.values() if (each.group, each.kind) == (_FLUX, "HelmRelease")), None)
    sources = {
        (labels_of(obj).get(f"{_FLUX}/namespace", ""), name, annotations_of(obj)[HELM_NAME], key_of(obj).namespace)
        for obj in objects
        if (name := labels_of(obj).get(f"{_FLUX}/name")) and HELM_NAME in annotations_of(obj)
    }
    homes = set()
    for namespace, name, release, target in sources:
        if dns_label(namespace) or dns_subdomain(name):
            continue
        source = (await get_or_none(member, resource, name, namespace) if resource else None) or {}
        named = ((source.get(part) or {}).get("storageNamespace") for part in ("status", "spec"))
        if (storage := next(filter(None, named), namespace)) != target:
            homes.add((storage, release))
    return [record for home in sorted(homes) for record in await _records_in(member, *home)]


def _check_history(cluster: str, history: Sequence[Object], stored: Sequence[Object]) -> None:
    release, data = _release_of(history[-1]), {name_of(record): record["data"] for record in stored}
    if (status := labels_of(history[-1]).get("status", "")).startswith(("pending", "uninstalling")):
        why = f"the Helm release {release} in {cluster} has the status {status}"
        raise rejected(why, "Wait until Helm has finished, or run `helm rollback` there.")
    if any(data.get(name_of(record), record["data"]) != record["data"] for record in history):
        why = f"both the federation and {cluster} have a Helm release {release}, with different histories"
        raise rejected(why, f"Delete the outdated records, which have the labels owner=helm,name={release}.")


def _with_contents(records: Sequence[Object], stay: bool, kinds: Kinds) -> Releases:
    shared = {kind_name(each.group, each.kind) for each in kinds.values() if not each.namespaced}
    parsed: dict[tuple[str, str], list[Object]] = {}
    current, groups, unreadable = {}, {}, []
    for record in records:
        try:
            documents = list(_documents(release := read_release(record)))
            groups[_release_of(record)] = _defined_groups(release)
            for namespace, text in set(documents) - parsed.keys():  # most are the same in each revision
                parsed[namespace, text] = [_placed(obj, namespace, shared) for obj in _objects_in(_parse(text))]
        except ValueError:
            unreadable.append(record)
        else:
            current[_release_of(record)] = [obj for document in documents for obj in parsed[document]]
    described = [obj for key in sorted(parsed) for obj in parsed[key]]
    latest = [obj for objects in current.values() for obj in objects]
    return Releases(records, stay, latest, described, unreadable, set[str]().union(*groups.values()))


def _defined_groups(release: Object) -> set[str]:
    """Return the groups in the chart's own files. A record does not have those of subcharts. Raises ValueError."""
    groups = set[str]()
    for file in chart.get("files") or () if isinstance(chart := release.get("chart"), dict) else ():
        match file:
            case {"name": str(name), "data": str(data)} if name.startswith("crds/"):
                groups.update(_GROUP.findall(base64.b64decode(data).decode()))
    return groups


def _documents(release: Object) -> Iterator[tuple[str, str]]:
    """Yield the default namespace and the text of each document. Raises ValueError."""
    hooks, namespace = release.get("hooks") or [], release.get("namespace")
    for part in (release, *(hooks if isinstance(hooks, list) else [None])):
        if not isinstance(part, dict) or not isinstance(manifest := part.get("manifest") or "", str):
            raise ValueError("it has an invalid manifest")
        # Helm would also read these fields in another case.
        if not isinstance(namespace, str) or {key.casefold() for key in part.keys() - _READ} & _READ:
            raise ValueError("it has an invalid field")
        yield from ((namespace, text) for text in _SEPARATOR.split(manifest))


def _parse(text: str) -> Any:
    """Parse a document. Helm reads a stream of JSON objects to its end, and YAML only to the end of the first."""
    return orjson.loads(text) if text.lstrip().startswith("{") else yaml_document.load(text.encode(), MAX_DEPTH)[0]


def _objects_in(document: Any) -> Iterator[Object]:
    """Yield the objects of a document, which may be a list of them. Raises ValueError."""
    match document:
        case None:
            return
        case {"items": list(items), "kind": str(kind), "apiVersion": str(version)}:
            defaults = {"apiVersion": version, "kind": kind.removesuffix("List")}
            for item in items:
                yield from _objects_in(defaults | item if isinstance(item, dict) else item)
        case {"apiVersion": str(), "kind": str(), "metadata": dict(metadata)}:
            yield {**document, "metadata": {**metadata, "name": str(metadata.get("name") or "unnamed")}}
        case _:
            raise ValueError("a document is not an object")


def _placed(obj: Object, namespace: str, shared: set[str]) -> Object:
    metadata = {name: value for name, value in obj["metadata"].items() if name != "namespace"}
    if kind_of(obj) not in shared:
        metadata["namespace"] = str(obj["metadata"].get("namespace") or namespace)
    return {**obj, "metadata": metadata}


def outside_objects(releases: Releases, namespace: str) -> list[Object]:
    """Return what the releases have in other namespaces or in none, except for their hooks."""
    objects = (obj for obj in releases.current if key_of(obj).namespace != namespace)
    others = (obj for obj in objects if (group_of(obj["apiVersion"]), obj["kind"]) != ("", "Namespace"))
    return [obj for obj in others if "helm.sh/hook" not in str(obj["metadata"].get("annotations"))]
