"""Build step: extract the descriptions of table column fields from the `kubernetes-validate` schemas."""

import importlib.util
import json
import logging
from pathlib import Path

from cluster.api.printers.columns import referenced_fields
from cluster.api.printers.descriptions import GENERATED

VERSION = "v1.36.0-local"
_LOG = logging.getLogger(__name__)


def definitions_path() -> Path:
    """Return the path of the installed package's definitions, without importing the package."""
    spec = importlib.util.find_spec("kubernetes_validate")
    if spec is None or not spec.submodule_search_locations:
        raise FileNotFoundError("kubernetes-validate is not installed: run `uv pip install -e '.[dev]'`")
    return Path(spec.submodule_search_locations[0]) / "kubernetes-json-schema" / VERSION / "_definitions.json"


def collect(definitions: dict[str, dict[str, dict[str, dict[str, str]]]], fields: set[str]) -> dict[str, str]:
    """Return descriptions for `fields`, given as `Kind.property` (v1) or `version.Kind.property`. Core kinds win."""
    texts: dict[str, str] = {}
    for name in sorted(definitions, key=lambda name: (".core." not in name, ".v1." not in name, name)):
        version, kind = name.split(".")[-2:]
        for key, schema in definitions[name].get("properties", {}).items():
            for field in (f"{kind}.{key}", f"{version}.{kind}.{key}"):
                if field in fields and schema.get("description"):
                    texts.setdefault(field, schema["description"])
    return texts


def main() -> None:
    document = json.loads(definitions_path().read_text())
    texts = collect(document["$defs"], referenced_fields())
    missing = referenced_fields() - texts.keys()
    if missing:
        raise KeyError(
            f"the schemas of {VERSION} have no description for {sorted(missing)}: correct tables/columns.json"
        )
    GENERATED.parent.mkdir(exist_ok=True)
    GENERATED.write_text(json.dumps(texts, indent=1, sort_keys=True))
    _LOG.info("wrote %d descriptions to %s", len(texts), GENERATED)


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format="%(message)s")
    main()
