"""Parses, modifies and formats container image references: `registry:5000/team/app:1.2@sha256:…`. Pure."""

import re
from dataclasses import dataclass, replace

_DIGEST = re.compile(r"[a-z0-9]+(?:[+._-][a-z0-9]+)*:[0-9a-fA-F]{32,}")


@dataclass(frozen=True, slots=True)
class Image:
    registry: str
    """Includes the port. Empty if the container runtime's default applies."""
    repository: str
    tag: str = ""
    digest: str = ""

    def __str__(self) -> str:
        name = f"{self.registry}/{self.repository}" if self.registry else self.repository
        tag = f":{self.tag}" if self.tag else ""
        return f"{name}{tag}@{self.digest}" if self.digest else name + tag


def parse(text: str) -> Image:
    """Parse an image. The first component is a registry only if it has a dot or colon, or is localhost."""
    name, _, digest = text.partition("@")
    first, slash, rest = name.partition("/")
    registry = first if slash and ("." in first or ":" in first or first == "localhost") else ""
    path = rest if registry else name
    repository, _, tag = path.partition(":")
    return Image(registry, repository, tag, digest)


def override_image(image: Image, component: str, operator: str, value: str) -> Image:
    """
    Add to, replace or remove one component. Raises ValueError if the result is not a valid image.

    Tag and digest are treated as one component, because an old digest would override a new tag.
    """
    if operator != "remove" and not value:
        raise ValueError(f"{operator} {component} needs a value")
    value = value if operator != "remove" else ""
    match component:
        case "Registry":
            registry = image.registry + value if operator == "add" else value
            return replace(image, registry=registry.rstrip("/"))
        case "Repository":
            repository = image.repository + value if operator == "add" else value
            if not repository.strip("/"):
                raise ValueError(f"image {image} would have no repository")
            return replace(image, repository=repository.strip("/"))
        case "Tag":
            if operator == "add":
                if image.digest:
                    raise ValueError(f"image {image} is pinned by digest, so {value!r} cannot be appended")
                return replace(image, tag=image.tag + value)
            if _DIGEST.fullmatch(value.removeprefix("@")):
                return replace(image, tag="", digest=value.removeprefix("@"))
            return replace(image, tag=value.removeprefix(":"), digest="")
        case _:
            raise ValueError(f"unknown image component {component}; expected Registry, Repository or Tag")
