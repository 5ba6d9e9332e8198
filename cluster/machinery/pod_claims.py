"""The PersistentVolumeClaims that a Pod uses."""

from collections.abc import Iterator

from cluster.machinery.objects import Key, Object, key_of


def claim_names(pod: Object) -> Iterator[tuple[str, bool]]:
    """Yield each claim name, and whether the claim belongs to an ephemeral volume."""
    for volume in pod["spec"].get("volumes") or ():
        if volume.get("persistentVolumeClaim"):
            yield str(volume["persistentVolumeClaim"]["claimName"]), False
        elif volume.get("ephemeral"):
            yield f"{pod['metadata']['name']}-{volume['name']}", True


def claims_of_pod(pod: Object) -> list[str]:
    """Return the names of the Pod's claims, including those of ephemeral volumes."""
    return [name for name, _ in claim_names(pod)]


def claim_keys(pod: Object, *, ephemeral: bool = True) -> set[Key]:
    """Without `ephemeral`, return only the claims that a successor of the Pod uses too."""
    namespace = key_of(pod).namespace
    return {Key(namespace, name) for name, is_ephemeral in claim_names(pod) if ephemeral or not is_ephemeral}
