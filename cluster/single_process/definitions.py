"""Read CustomResourceDefinitions from files, and install them."""

import asyncio
from collections.abc import Iterable, Iterator
from pathlib import Path

from cluster import text_file
from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.machinery import yaml_document
from cluster.machinery.manifests import MAX_DEPTH, SUFFIXES
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError

_DEFINITIONS = resources.named("customresourcedefinitions.apiextensions.k8s.io")


def read_definitions(paths: Iterable[Path]) -> list[Object]:
    """
    Return the CRDs in these files and directories. As in envtest, other kinds and subdirectories are skipped.

    Raises OSError, or ValueError if a file is invalid or a path contains no CRD.
    """
    definitions: list[Object] = []
    for path in paths:
        files = sorted(child for child in path.iterdir() if child.suffix in SUFFIXES) if path.is_dir() else [path]
        in_files = [definition for file in files for definition in _definitions_in(file)]
        if not in_files:
            raise ValueError(f"{path} contains no CustomResourceDefinition")
        definitions += in_files
    return definitions


def _definitions_in(file: Path) -> Iterator[Object]:
    try:
        documents = list(yaml_document.load_all(text_file.decode(file.read_bytes()).encode(), MAX_DEPTH))
    except ValueError as error:
        raise ValueError(f"{file} cannot be read: {error}") from error
    for document in documents:
        listed = document.get("items") if isinstance(document, dict) else None
        for item in listed if isinstance(listed, list) else [document]:
            if isinstance(item, dict) and item.get("kind") == "CustomResourceDefinition":
                if not isinstance(item.get("metadata"), dict) or not item["metadata"].get("name"):
                    raise ValueError(f"{file} contains a CustomResourceDefinition without a name")
                yield item


async def install_definitions(client: ApiClient, definitions: list[Object]) -> None:
    """Apply the CRDs and wait until they are served. Raises ValueError if the apiserver rejects one."""
    for definition in definitions:
        try:
            await client.apply(_DEFINITIONS, definition, field_manager="hanse-cluster")
        except ApiError as error:
            raise ValueError(f"cannot install CRD {definition['metadata']['name']}: {error}") from error
    for name in (definition["metadata"]["name"] for definition in definitions):
        while not _is_established(await client.get(_DEFINITIONS, name)):  # noqa: ASYNC110
            await asyncio.sleep(0.02)


def _is_established(definition: Object) -> bool:
    conditions = {
        condition["type"]: condition for condition in (definition.get("status") or {}).get("conditions") or ()
    }
    names = conditions.get("NamesAccepted", {})
    if names.get("status") == "False":
        raise ValueError(f"cannot install CRD {definition['metadata']['name']}: {names.get('message')}")
    return bool(conditions.get("Established", {}).get("status") == "True")
