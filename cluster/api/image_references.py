"""Parse and normalize image references. No I/O. Source: the grammar of distribution/reference."""

import re

DOCKER_HUB = "docker.io"
MAX_REFERENCE_LENGTH = 1024
"""Above the longest valid reference: a name of 255 characters, a tag of 128 and a digest."""
_PATH = r"[a-z0-9]+(?:(?:\.|_|__|-+)[a-z0-9]+)*"
_DOMAIN = (
    r"(?:[a-zA-Z0-9](?:[a-zA-Z0-9-]*[a-zA-Z0-9])?(?:\.[a-zA-Z0-9](?:[a-zA-Z0-9-]*[a-zA-Z0-9])?)*|\[[0-9a-fA-F:]+\])"
)
_REFERENCE = re.compile(
    rf"(?:{_DOMAIN}(?::[0-9]+)?/)?{_PATH}(?:/{_PATH})*"
    r"(?::[\w][\w.-]{0,127})?(?:@[A-Za-z][A-Za-z0-9]*(?:[-_+.][A-Za-z][A-Za-z0-9]*)*:[0-9a-fA-F]{32,})?"
)


def name_error(reference: str) -> str:
    """Return why an image name is invalid, or an empty string."""
    if len(reference) > MAX_REFERENCE_LENGTH:  # the patterns below are not linear
        return "repository name must not be more than 255 characters"
    if _REFERENCE.fullmatch(reference):
        return ""
    first, slash, rest = reference.partition("/")
    path = rest if slash and registry_of(reference) == first else reference
    name = re.split(r":(?=[^/]*$)|@", path)[0]
    if name != name.lower():
        shown = name if slash else f"library/{name}"
        return f"invalid reference format: repository name ({shown}) must be lowercase"
    return "invalid reference format"


def registry_of(image: str) -> str:
    first, slash, _ = image.partition("/")
    return first if slash and (re.search(r"[.:]", first) or first == "localhost") else DOCKER_HUB


def qualified_name(image: str) -> str:
    """Return the fully qualified image name, with registry and path, as the runtime expands it."""
    host = registry_of(image)
    path = image.removeprefix(f"{host}/")
    return f"{host}/{path}" if host != DOCKER_HUB or "/" in path else f"{host}/library/{path}"


def without_version(image: str) -> str:
    """Strip the tag and digest from an image reference."""
    bare = image.partition("@")[0]
    path, colon, tag = bare.rpartition(":")
    return path if colon and "/" not in tag else bare


def repository_of(image: str) -> str:
    """`nginx:1` -> `docker.io/library/nginx`"""
    return qualified_name(re.sub(r"^index\.(docker\.io/)", r"\1", without_version(image)))


def stored_name(image: str) -> str:
    """Return the name that the runtime gives a pulled image: the repository with the digest, or else with the tag."""
    _, at, digest = image.partition("@")
    version = at + digest or image.removeprefix(without_version(image)) or ":latest"
    return repository_of(image) + version
