"""
How the claims of a namespace look while one of them moves to another volume. Pure.

A claim cannot change its volume, so the move deletes it and creates it again. In between, its files are in a temporary
claim. A component that decides whether data is lost must see that one under the claim's name.
"""

from collections.abc import Iterable

from cluster.data.applications.contents import WHOLE, contents_of
from cluster.data.kinds import GROUP
from cluster.machinery.objects import Object, annotations_of, name_of

REPLACES = f"{GROUP}/replaces-claim"
"""Annotation of a temporary claim that has all files of the claim that it names, and is about to take its place."""


def as_moved(claims: Iterable[Object]) -> list[Object]:
    """Return the claims of one listing, with each temporary claim in the place of the one that it replaces."""
    by_name = {name_of(claim): claim for claim in claims}
    for temporary in list(by_name.values()):
        name, ancestors = annotations_of(temporary).get(REPLACES), contents_of(temporary).ancestors
        if not name or not ancestors:
            continue
        del by_name[name_of(temporary)]
        own = by_name.get(name)
        is_intact = (
            own and not own["metadata"].get("deletionTimestamp") and contents_of(own).has(ancestors[0][0], WHOLE)
        )
        if not is_intact and not temporary["metadata"].get("deletionTimestamp"):
            by_name[name] = {**temporary, "metadata": {**temporary["metadata"], "name": name, "labels": {}}}
    return list(by_name.values())
