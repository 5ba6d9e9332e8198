"""Finds out whether a bucket key or a password would let one namespace reach the backups of another."""

import contextlib
from collections.abc import Iterable
from dataclasses import dataclass, field

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.data.applications.selection import list_all
from cluster.data.buckets.trials import neighbors, reaches_other
from cluster.data.errors import BackupError
from cluster.data.kinds import SCHEDULES
from cluster.data.repositories.bucket import BucketError
from cluster.data.repositories.repository import KEY_ID, SECRET_KEY, Bucket, Repository, declared_repository
from cluster.data.waiting import for_each
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import Forbidden, NotFound

ROLE_BINDINGS = resources.named("rolebindings.rbac.authorization.k8s.io")
_EVERYONE = ("system:authenticated", "system:unauthenticated", "system:anonymous")


@dataclass(frozen=True, slots=True)
class Sharing:
    """The other namespaces from which a namespace's backups would not be kept apart."""

    reached: set[str] = field(default_factory=set)
    """Its key reaches their backups."""
    reaching: set[str] = field(default_factory=set)
    """Their keys reach its backups."""
    untested: set[str] = field(default_factory=set)
    """They use the same bucket, and that did not answer."""

    def risk(self, namespace: str) -> str:
        """Return the clause for a message, or an empty string if there is no such namespace."""
        reached, reaching, untested = (", ".join(sorted(each)) for each in (self.reached, self.reaching, self.untested))
        if reached:
            return f"namespace {namespace} would get a key that can delete the backups of {reached}"
        if reaching:
            return f"the backups of namespace {namespace} could be deleted with the key in {reaching}"
        doubt = f"the bucket also has the backups of {untested}, and this machine could not test what the keys reach"
        return doubt if untested else ""


async def find_sharing(
    own: Bucket, namespace: str, others: Iterable[tuple[str, Bucket]], *, is_narrow: bool = False
) -> Sharing:
    """
    Try the key of `own` on the repository of each other namespace, and theirs on this one.

    It only reads, and raises nothing. With `is_narrow`, the namespace gets a key for only its own prefix instead.
    """
    found = Sharing()

    async def attempt(use: tuple[str, Bucket]) -> None:
        name, other = use
        is_same = all(own.variables[each] == other.variables[each] for each in (KEY_ID, SECRET_KEY))
        trials = [(found.reaching, (other, own, namespace)), (found.reached, (own, other, name))]
        for names, trial in trials[:1] if is_narrow else trials:
            try:
                if is_same or await reaches_other(*trial):
                    names.add(name)
            except BucketError:
                if own.parts[:2] == other.parts[:2]:
                    found.untested.add(name)

    await for_each([use for use in others if use[0] != namespace], attempt)
    with contextlib.suppress(BucketError):  # the caller tests whether the bucket answers
        found.reached.update(() if is_narrow else await neighbors(own, namespace))
    return found


async def scheduled_repositories(client: ApiClient) -> list[tuple[str, Repository]]:
    """Return the namespace and the repository of each BackupSchedule. A tenant gets none. Raises ApiError."""
    found = []
    with contextlib.suppress(Forbidden, NotFound):
        for schedule in await list_all(client, SCHEDULES):
            namespace, declared = schedule["metadata"]["namespace"], schedule["spec"]["repository"]
            with contextlib.suppress(Forbidden, NotFound, BackupError):  # the schedule's status has this error
                secret = await client.get(resources.SECRETS, declared["secretName"], namespace=namespace)
                found.append((namespace, declared_repository(declared["url"], secret)))
    return found


def buckets_of(repositories: Iterable[tuple[str, Repository]]) -> list[tuple[str, Bucket]]:
    return [(namespace, each.location) for namespace, each in repositories if isinstance(each.location, Bucket)]


def has_user(binding: Object) -> bool:
    """Return whether a RoleBinding gives its role to a person or a group of people."""
    names = (each["name"] for each in binding.get("subjects") or () if each["kind"] != "ServiceAccount")
    return any(name in _EVERYONE or not name.startswith("system:") for name in names)


async def risk_of_lending(bucket: Bucket, namespace: str, clients: Iterable[ApiClient]) -> str:
    """
    Return why a copy Pod in the namespace must not get this key, or an empty string. Raises ApiError.

    Such a key is in no Secret, but the namespace's users can read it in the Pod while that runs.
    """
    bindings, others = [], []
    for client in (clients := list(clients)):
        with contextlib.suppress(Forbidden):  # a tenant uses its own key
            bindings += await list_all(client, ROLE_BINDINGS, namespace)
    if not any(map(has_user, bindings)):
        return ""
    for client in clients:
        others += buckets_of(await scheduled_repositories(client))
    if reached := ", ".join(sorted((await find_sharing(bucket, namespace, others)).reached)):
        return f"the users of namespace {namespace} could read a key that can delete the backups of {reached}"
    return ""
