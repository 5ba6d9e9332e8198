"""Read the objects of an application: a namespace, or those that a selector matches and what they need."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field

import msgspec

from cluster.api.pod_references import references_of
from cluster.api.resources import NAMESPACES, PODS, Resource, by_kind, named
from cluster.client.discovery import preferred_resources
from cluster.client.rest import ApiClient
from cluster.clock import monotonic
from cluster.data.applications.carrying.rules import kind_stays
from cluster.data.applications.carrying.table import DEFAULT_ACCOUNT, Way, is_helm_record
from cluster.data.applications.claim_groups import ClaimGroup, claim_groups
from cluster.data.applications.objects import HELM_NAME, HELM_NAMESPACE, is_generated
from cluster.data.applications.unread import UNAVAILABLE, Unread
from cluster.data.applications.workloads import can_stop, effective_pod, pod_of, replica_claims
from cluster.data.errors import BackupError, Reason
from cluster.data.kinds import CLAIMS, DEFINITIONS, EXCLUDE, GROUP, kind_of
from cluster.machinery.labels import Selector
from cluster.machinery.manifests import MODE_LABEL
from cluster.machinery.objects import Object, annotations_of, kind_name, labels_of, name_of
from cluster.machinery.status_errors import ApiError, Forbidden, MethodNotAllowed, NotFound, ServiceUnavailable, Timeout
from cluster.shares.limits import BACKUP_OBJECT_MIB, Limit

_PAGE = 500
_SMALL_PAGE = 50
"""For kinds whose objects can have a megabyte each, because a page is parsed on the loop."""
_MANY_OBJECTS = 1000
_SILENT_SECONDS = 30
_ESSENTIAL_GROUPS = ("", "apps", "batch")
"""Their objects decide which files are copied, and only the API server itself serves them."""
_REFERENCED = (named("secrets"), named("configmaps"), named("serviceaccounts"))


@dataclass(frozen=True, slots=True)
class Application:
    namespace: Object
    objects: list[Object]
    """The namespaced objects as they were read, including claims."""
    cluster_objects: list[Object]
    """The CRDs of those objects, and the cluster-scoped objects of their Helm releases."""
    pods: list[Object]
    """All Pods of the namespace."""
    warnings: list[str] = field(default_factory=list)
    excluded_claims: Sequence[str] = ()
    """The claims that exist, but are not selected or have the label EXCLUDE."""
    unread: Unread = field(default_factory=Unread)
    unread_owners: frozenset[tuple[str, str, str]] = frozenset()
    """The group, kind and name of each object that was not read, and that owns one which was."""

    def lacks(self, kinds: Iterable[str] = ()) -> tuple[str, ...]:
        """Return the unread kinds that the namespace is known to use: those of owners, and these."""
        return self.unread.among((*kinds, *(kind_name(group, kind) for group, kind, _ in self.unread_owners)))

    @property
    def claims(self) -> list[Object]:
        return [obj for obj in self.objects if kind_of(obj) == CLAIMS.kind]

    @property
    def groups(self) -> list[ClaimGroup]:
        return claim_groups(self.claims, self.pods, filter(can_stop, self.objects))


async def list_all(client: ApiClient, resource: Resource, namespace: str = "", selector: str = "") -> list[Object]:
    """Return the objects with their apiVersion and kind."""
    return [obj async for page in _pages(client, resource, namespace, selector, _PAGE) for obj in page]


async def list_if_served(client: ApiClient, *kinds: Resource, namespace: str = "", selector: str = "") -> list[Object]:
    """Return the objects of those kinds that the server has."""
    objects = []
    for kind in kinds:
        with contextlib.suppress(NotFound):
            objects += await list_all(client, kind, namespace, selector)
    return objects


async def _pages(
    client: ApiClient, resource: Resource, namespace: str, selector: str, size: int
) -> AsyncIterator[list[Object]]:
    token = ""
    while True:
        page = await client.list(resource, namespace=namespace, label_selector=selector, limit=size, continue_=token)
        yield [{**obj, "apiVersion": resource.api_version, "kind": resource.kind} for obj in page["items"] or ()]
        if not (token := page["metadata"].get("continue") or ""):
            return


async def read_application(
    client: ApiClient,
    namespace: str,
    selector: str | Selector = "",
    *,
    cluster_scoped: bool = True,
    with_excluded: bool = False,
    also: Callable[[Object], bool] = lambda _: False,
) -> Application:
    """
    Read the objects that the selector matches, and those for which `also` is true.

    Kinds that the client may not list are named in the warnings, and those whose list fails in `unread`. Claims and
    Pods must be readable. Without `cluster_scoped` and `with_excluded`, as for a schedule, the size of the objects is
    limited.
    """
    wanted = Selector.parse(selector) if isinstance(selector, str) else selector
    namespace_object = await client.get(NAMESPACES, namespace)
    served, failed = await preferred_resources(client)
    if essential := [version.lstrip("/") for version in failed if version.partition("/")[0] in _ESSENTIAL_GROUPS]:
        raise BackupError(f"the API {', '.join(essential)} is unavailable, so its objects cannot be read")
    stored = [resource for resource in served if _is_stored(resource)]
    lister = _Lister(
        client, namespace, {version: UNAVAILABLE for version in failed if "metrics.k8s.io/" not in version}
    )
    namespaced = [resource for resource in stored if resource.namespaced]
    listed = await lister.read(namespaced, limit=None if cluster_scoped or with_excluded else BACKUP_OBJECT_MIB)
    objects = [
        obj for obj in await selected(listed, wanted, also) if with_excluded or labels_of(obj).get(EXCLUDE) != "true"
    ]
    shared = await _cluster_objects(lister, stored, objects) if cluster_scoped else []
    denied, unread = (
        lister.denied,
        Unread(lister.unread, frozenset(kind_name(each.group, each.kind) for each in served)),
    )
    warnings = [f"not included, because you may not list them: {', '.join(sorted(set(denied)))}"] if denied else []
    pods = [obj for obj in listed if kind_of(obj) == "Pod"]
    included = set(map(id, objects))
    excluded = [name_of(obj) for obj in listed if kind_of(obj) == CLAIMS.kind and id(obj) not in included]
    references = (each for obj in listed for each in obj["metadata"].get("ownerReferences") or ()) if unread else ()
    owners = frozenset(
        (each["apiVersion"].rpartition("/")[0], each["kind"], each["name"])
        for each in references
        if unread.hides(kind_of(each))
    )
    return Application(namespace_object, objects, shared, pods, warnings, excluded, unread, owners)


def _is_stored(resource: Resource) -> bool:
    return resource.verbs >= {"list", "create"} and not kind_stays(resource.group, resource.kind, Way.COPY)


@dataclass(slots=True)
class _Lister:
    """Lists what it can, and notes the rest."""

    client: ApiClient
    namespace: str
    unread: dict[str, str]
    denied: list[str] = field(default_factory=list)
    _silent: dict[str, str] = field(default_factory=dict)
    """The API versions that have not answered. Each of their other kinds would take as long."""

    async def read(self, resources: Iterable[Resource], selector: str = "", limit: Limit | None = None) -> list[Object]:
        objects, size = list[Object](), 0
        for resource in resources:
            if why := self._silent.get(resource.api_version):
                self.unread[kind_name(resource.group, resource.kind)] = why
                continue
            namespace, found, began = self.namespace * resource.namespaced, [], monotonic()
            try:
                async for page in _pages(self.client, resource, namespace, selector, _SMALL_PAGE):
                    found += page
                    size += len(msgspec.json.encode(page))
                    if limit and (refusal := limit.refusal(size // 2**20)):
                        raise BackupError(refusal, reason=Reason.LIMIT_EXCEEDED)
            except ApiError as error:
                await self._note(resource, error, monotonic() - began)
            else:
                objects += found
        return objects

    async def _note(self, resource: Resource, error: ApiError, seconds: float) -> None:
        if isinstance(error, Forbidden) and resource.qualified not in (CLAIMS.qualified, PODS.qualified):
            self.denied.append(resource.qualified)
        elif resource.group in _ESSENTIAL_GROUPS:
            raise error
        elif not isinstance(error, NotFound | MethodNotAllowed):  # such as after the deletion of its CRD
            await self.client.get(NAMESPACES, self.namespace)  # this raises if the API server itself is down
            self.unread[kind_name(resource.group, resource.kind)] = str(error)
            if isinstance(error, ServiceUnavailable | Timeout) and seconds > _SILENT_SECONDS:
                self._silent[resource.api_version] = f"{resource.api_version} does not answer"


async def _cluster_objects(lister: _Lister, stored: Sequence[Resource], objects: Sequence[Object]) -> list[Object]:
    client, namespace, denied = lister.client, lister.namespace, lister.denied
    shared = []
    if releases := {(namespace, labels_of(obj).get("name")) for obj in objects if is_helm_record(obj)}:
        kinds = [kind for kind in stored if not kind.namespaced and kind.kind not in ("Namespace", "PersistentVolume")]
        for obj in await lister.read(kinds, "app.kubernetes.io/managed-by=Helm"):
            annotations = annotations_of(obj)
            if (annotations.get(HELM_NAMESPACE), annotations.get(HELM_NAME)) in releases:
                shared.append(obj)
    used = {(obj["apiVersion"], obj["kind"]) for obj in (*objects, *shared)}
    for resource in stored:
        kind = resource.api_version, resource.kind
        if kind not in used or by_kind(*kind) is not None or resource.group == GROUP:
            continue
        try:
            definition = await client.get(DEFINITIONS, resource.qualified)
        except NotFound:  # an aggregated API
            continue
        except Forbidden:
            denied.append(DEFINITIONS.qualified)
        else:
            labels_of(definition).pop(MODE_LABEL, None)  # another cluster's addon manager would prune it
            shared.append(definition)
    return list({obj["metadata"]["uid"]: obj for obj in shared}.values())


async def selected(
    listed: Sequence[Object], selector: Selector, also: Callable[[Object], bool] = lambda _: False
) -> list[Object]:
    """Like `select`, but without blocking the loop: the time grows with the workloads times the claims."""
    if len(listed) < _MANY_OBJECTS:
        return select(listed, selector, also)
    return await asyncio.to_thread(select, listed, selector, also)


def select(
    listed: Sequence[Object], selector: Selector, also: Callable[[Object], bool] = lambda _: False
) -> list[Object]:
    """Return the objects to copy. A workload is selected by its own labels or by those of its Pods."""
    selecting = {name_of(obj) for obj in listed if kind_of(obj) == "Service" and obj["spec"].get("selector")}
    candidates = [
        obj
        for obj in listed
        if not is_generated(obj)
        and not (kind_of(obj) == "Endpoints" and name_of(obj) in selecting)
        # A deleted claim keeps its data for as long as a Pod uses it.
        and not (obj["metadata"].get("deletionTimestamp") and kind_of(obj) != CLAIMS.kind)
    ]
    if selector.empty:
        return candidates
    matching = [obj for obj in listed if any(selector.matches(labels_of(part)) for part in (obj, pod_of(obj) or obj))]
    claims = {name_of(obj) for obj in candidates if kind_of(obj) == CLAIMS.kind}
    needed = {reference for obj in matching for reference in _with_references(obj, claims)}
    accounts = [obj for obj in candidates if kind_of(obj) == "ServiceAccount" and (obj["kind"], name_of(obj)) in needed]
    needed |= {("Secret", each.get("name")) for obj in accounts for each in obj.get("imagePullSecrets") or ()}
    releases = {annotations_of(obj).get(HELM_NAME) for obj in matching} - {None}
    return [
        obj
        for obj in candidates
        if (kind_of(obj), name_of(obj)) in needed
        or also(obj)
        or (is_helm_record(obj) and labels_of(obj).get("name") in releases)
    ]


def _with_references(obj: Object, claims: set[str]) -> Iterator[tuple[str, str]]:
    yield kind_of(obj), name_of(obj)
    references = references_of(effective_pod(obj))
    if (pod := pod_of(obj)) is not None and not pod["spec"].get("serviceAccountName"):
        yield DEFAULT_ACCOUNT
    for resource in _REFERENCED:
        yield from ((resource.kind, name) for _, name in references.names(resource.plural))
    yield from ((CLAIMS.kind, claim) for replica in replica_claims(obj, claims) for claim in replica.values())
    if kind_of(obj) == "Ingress.networking.k8s.io":
        yield from (("Secret", entry.get("secretName", "")) for entry in obj["spec"].get("tls") or ())
