"""Rejects a key with which one namespace would reach the backups of another. Functions raise WrongInputError."""

from collections.abc import Collection, Sequence

from cluster.data.buckets.shared_keys import Sharing, find_sharing
from federation.applications.command.keys.choice import KeyChoice, still_works
from federation.applications.command.keys.holders import Holder, is_same_key, namespaces_reading, namespaces_with
from federation.applications.command.keys.servers import identify
from federation.applications.command.options import rejected

_ACCEPT = "If everyone who can read these namespaces' Secrets may delete all their backups, add --share-keys instead."


async def require_apart(key: KeyChoice, holders: Sequence[Holder], group: Collection[str]) -> None:
    """Check the key of a new repository in both directions. The new namespaces of `group` get the same key."""
    namespace, uses = key.namespace, [each for each in holders if each.has_repository]
    others = [(each.secret.namespace, bucket) for each in uses for bucket in each.buckets()]
    found = await find_sharing(key.bucket, namespace, others, is_narrow=key.issues)
    found.reaching.update(namespaces_reading(key.bucket.variables, holders) - {namespace})
    if not (key.issues or key.reach.is_limited_to_prefix):
        found.reached.update(set(group) - {namespace, *(each.secret.namespace for each in uses)})
    if not (risk := found.risk(namespace)):
        return
    server, steps = await identify(key.bucket), []
    if found.reached or found.untested or server.needs_own_bucket:
        steps.append(server.advice(namespace, is_protected=False))
    for name in () if server.needs_own_bucket else sorted(found.reaching)[:1]:
        if name not in (each.secret.namespace for each in uses):
            steps.append(f"Use a key that no Secret in {name} has.")
        elif key.issues:
            steps.append(f"Run `federate bucket-keys --issue {name}` first.")
        else:
            steps.append(f"The key in {name} must be limited first: {server.advice(name)}")
    if group and found.reached:
        steps.append("Protect each namespace by itself in this way, and then all of them together.")
    raise rejected(risk, " ".join([*steps, _ACCEPT]))


async def require_no_wider(changes: Sequence[tuple[Holder, KeyChoice]], holders: Sequence[Holder]) -> None:
    """Reject a replacement that reaches more than the old key. After a theft, a shared key must be easy to replace."""
    given = [(holder, choice) for holder, choice in changes if not choice.issues]
    for holder, choice in given:
        reached = {*choice.reach.reached, *(other.namespace for _, other in given)} - {choice.namespace}
        if reached and not is_same_key(holder.values, choice.bucket.variables):
            added = Sharing(reached - await _reached_before(holder, holders))
            if risk := added.risk(choice.namespace):
                raise rejected(risk, choice.server.advice(choice.namespace))


async def _reached_before(holder: Holder, holders: Sequence[Holder]) -> set[str]:
    """A key that has been revoked or cannot be tested may have reached its whole bucket."""
    shared = namespaces_with(holder.values, holders)
    if (old := await still_works(holder, holder.urls[0], holders)) and not old.untested:
        return shared | set(old.reach.reached)
    own = {bucket.parts[:2] for bucket in holder.buckets()}
    return shared | {each.secret.namespace for each in holders if own & {bucket.parts[:2] for bucket in each.buckets()}}
