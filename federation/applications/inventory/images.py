"""The images that a federated object names. Pure."""

from collections.abc import Iterator

from cluster.machinery.objects import Object

_FIELDS = ("image", "imageName")
"""The custom resources of most operators use one of these names too."""


def images_of(template: Object) -> str:
    return ", ".join(sorted(set(_images_in(template.get("spec")))))


def _images_in(part: object) -> Iterator[str]:
    for name, value in part.items() if isinstance(part, dict) else enumerate(part) if isinstance(part, list) else ():
        if name in _FIELDS and isinstance(value, str):
            yield value
        else:
            yield from _images_in(value)
