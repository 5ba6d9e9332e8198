"""
Parse and merge kubeconfig files. When several files define the same name, the first one wins.

Source: k8s.io/client-go, tools/clientcmd/loader.go.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from cluster import text_file

MAX_KUBECONFIG_BYTES = 4 * 1024 * 1024
MAX_YAML_DEPTH = 32
"""PyYAML's C loader recurses on the C stack: depth is checked on the event stream, before anything is composed."""


class KubeconfigError(Exception):
    """The kubeconfig is unusable. The message gives the file, the problem and the fix."""


@dataclass(frozen=True, slots=True, repr=False)
class Document:
    """One parsed kubeconfig file. Never print this: it may contain a token or a key."""

    content: Mapping[str, Any]
    source: str
    """The file's name in error messages."""
    base: Path
    """The directory that relative paths are resolved against."""

    def path(self, section: Mapping[str, Any], key: str) -> Path | None:
        value = section.get(key)
        return self.base / str(value) if value else None


def read_document(text: bytes, source: str, base: Path) -> Document:
    """Parse one kubeconfig file. Raises KubeconfigError."""
    content = _parse_yaml(text, source)
    if content is None:
        raise KubeconfigError(f"{source}: the file is empty. Regenerate the kubeconfig.")
    if not isinstance(content, dict):
        raise KubeconfigError(f"{source}: not a kubeconfig: the document is a {type(content).__name__}, not a mapping.")
    return Document(content, source, base)


def _parse_yaml(data: bytes, source: str) -> Any:
    """Parse YAML after a scan of its events: neither deep nesting nor aliases reach the composer."""
    if len(data) > MAX_KUBECONFIG_BYTES:
        raise KubeconfigError(
            f"{source}: {len(data)} bytes exceed the kubeconfig size limit of {MAX_KUBECONFIG_BYTES}. "
            "Check that the path points to a kubeconfig."
        )
    loader = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
    depth = 0
    try:
        text = text_file.decode(data)
        for event in yaml.parse(text, Loader=loader):
            if isinstance(event, yaml.AliasEvent):
                raise KubeconfigError(f"{source}: YAML aliases are not allowed. Write the value out in full.")
            if isinstance(event, yaml.CollectionStartEvent):
                depth += 1
                if depth > MAX_YAML_DEPTH:
                    raise KubeconfigError(f"{source}: not a kubeconfig: nested deeper than {MAX_YAML_DEPTH}.")
            elif isinstance(event, yaml.CollectionEndEvent):
                depth -= 1
        return yaml.load(text, Loader=loader)  # noqa: S506  (a safe loader, either way)
    except text_file.TextError as error:
        raise KubeconfigError(f"{source}, {error}.") from error
    except yaml.YAMLError as error:
        raise KubeconfigError(f"{source}: not YAML: {error}. Correct the file.") from error


def current_context(documents: Sequence[Document]) -> str:
    """Return the first current-context that is set, or an empty string."""
    return next((str(name) for document in documents if (name := document.content.get("current-context"))), "")


def entries(document: Document, section: str) -> list[Mapping[str, Any]]:
    """Return the entries of `clusters`, `users` or `contexts`. Raises KubeconfigError."""
    listed = document.content.get(section) or []
    if not isinstance(listed, list) or not all(isinstance(entry, dict) for entry in listed):
        raise KubeconfigError(f"{document.source}: {section} is not a list of named entries. Correct the file.")
    return listed


def named(documents: Sequence[Document], section: str, name: str, inner: str) -> tuple[Mapping[str, Any], Document]:
    """Return the content of the named entry and the file it comes from. Raises KubeconfigError."""
    for document in documents:
        for entry in entries(document, section):
            if str(entry.get("name")) == name:
                held = entry.get(inner) or {}
                if not isinstance(held, dict):
                    raise KubeconfigError(f"{document.source}: {inner} of {name!r} is not a mapping. Correct the file.")
                return held, document
    sources = ", ".join(document.source for document in documents)
    raise KubeconfigError(f"{sources}: {section} has no entry {name!r}. Add it, or choose another context.")


def extension(section: Mapping[str, Any], name: str) -> Any:
    """Return the named extension of a cluster or user entry, or None."""
    for entry in section.get("extensions") or ():
        if isinstance(entry, dict) and entry.get("name") == name:
            return entry.get("extension") or {}
    return None
