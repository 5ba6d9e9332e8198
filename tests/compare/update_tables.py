"""
Add the newest Kubernetes version's resources, protobuf fields and field presence to the tables.

Usage: python -m tests.compare.update_tables CHECKOUT, where CHECKOUT is that version of github.com/kubernetes/api.
Existing rows never change. cluster/versions.md has the whole procedure.
"""

import argparse
import json
import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from cluster.api import build_schema, versions
from cluster.machinery import messages

_TABLES = Path(build_schema.__file__).with_name("tables")
_MESSAGES = Path(messages.__file__).with_name("tables") / "messages.json"
_STRUCT = re.compile(r"^type (\w+) struct \{$", re.MULTILINE)
_FIELD = re.compile(r'^\t(?:\w+ +)?([^\s/]\S*) +`(?=.*json:"(\w+))(?=.*protobuf:"\w+,(\d+))', re.MULTILINE)
_VERBS = ["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"]
_SCALARS = {"byte": "bytes", "boolean": "bool"}


class GoField(NamedTuple):
    number: int
    is_pointer: bool


class GoStruct(NamedTuple):
    comments: str
    fields: dict[str, GoField]


def parse_structs(package: str, source: str) -> dict[str, GoStruct]:
    structs = {}
    for declaration in source.split("\n}\n"):
        parts = _STRUCT.split(declaration)
        if len(parts) != 3:
            continue
        comments, name, body = parts
        fields = {
            json_name: GoField(int(number), go_type.startswith("*"))
            for go_type, json_name, number in _FIELD.findall(body)
        }
        structs[f"{package}.{name}"] = GoStruct(comments, fields)
    return structs


def stored_fields(types: Mapping[str, Any], roots: Iterable[str]) -> dict[tuple[str, str], Any]:
    """Return the schema of every field in the root types and their parts, except for alpha fields."""
    fields, pending = {}, list(roots)
    while pending:
        owner = pending.pop()
        for name, schema in types[owner].get("properties", {}).items():
            if (owner, name) not in fields and versions.FIELDS.get(f"{owner}.{name}") != versions.GatedField():
                fields[owner, name] = schema
                if inner := _element(schema).get("$ref"):
                    pending.append(inner)
    return fields


def _element(schema: Mapping[str, Any]) -> Mapping[str, Any]:
    return schema.get("items") or schema.get("additionalProperties") or schema


def message_row(name: str, schema: Mapping[str, Any], field: GoField) -> str:
    element = _element(schema)
    kind = element.get("$ref") or element.get("format") or element["type"]
    many = "list " if "items" in schema else "map " if "additionalProperties" in schema else ""
    return f"{field.number} {name} {many or ('ptr ' if field.is_pointer else '')}{_SCALARS.get(kind, kind)}"


def _resource_row(qualified: str, structs: Mapping[str, GoStruct]) -> dict[str, Any]:
    plural, _, group = qualified.partition(".")
    singulars = (plural[:-1], plural[:-2], plural[:-3] + "y")
    candidates = {f"{group.partition('.')[0]}.v1.{singular}" for singular in singulars}
    (type_name,) = (name for name in structs if name.lower() in candidates)
    struct, kind = structs[type_name], type_name.rpartition(".")[2]
    status = {"status": {"verbs": ["get", "patch", "update"], "kind": kind}}
    return {
        "group": group,
        "version": "v1",
        "resource": plural,
        "kind": kind,
        "namespaced": "+genclient:nonNamespaced" not in struct.comments,
        "singular": kind.lower(),
        "short": [],
        "categories": [],
        "verbs": _VERBS,
        "subresources": status if "status" in struct.fields else {},
    }


def _update_resources(structs: Mapping[str, GoStruct]) -> list[str]:
    """Return all resources as `apiVersion/kind`."""
    path = _TABLES / "resources.json"
    rows = json.loads(path.read_text())
    for qualified in sorted(versions.RESOURCES.keys() - {f"{row['resource']}.{row['group']}" for row in rows}):
        new = _resource_row(qualified, structs)
        group = [index for index, row in enumerate(rows) if row["group"] == new["group"]]
        earlier = sum(rows[index]["resource"] < new["resource"] for index in group)
        rows.insert(group[0] + earlier if group else len(rows), new)
    path.write_text("[\n" + ",\n".join(map(json.dumps, rows)) + "\n]\n")
    return [f"{row['group']}/{row['version']}/{row['kind']}".removeprefix("/") for row in rows]


def _update_messages(structs: Mapping[str, GoStruct], fields: Mapping[tuple[str, str], Any]) -> None:
    table = json.loads(_MESSAGES.read_text())
    for owner, struct in structs.items():
        known = messages.flattened(owner) if messages.is_known(owner) else {}
        for name, field in struct.fields.items():
            if (owner, name) in fields and name not in known:
                table.setdefault(owner, []).append(message_row(name, fields[owner, name], field))
    _MESSAGES.write_text(f"{{\n{_lines(table)}\n}}\n")


def _update_presence(fields: Mapping[tuple[str, str], Any], previous_types: Mapping[str, Any]) -> None:
    """Keep the serialization of fields that became required or optional in OpenAPI, which does not affect Go."""
    path = _TABLES / "presence.json"
    table = json.loads(path.read_text())
    for (owner, name), schema in sorted(fields.items()):
        previous = previous_types.get(owner, {}).get("properties", {}).get(name, schema)
        if previous.get("x-presence") != schema.get("x-presence"):
            table[previous.get("x-presence", "nonnull")].setdefault(owner, []).append(name)
    sections = (f' "{presence}": {{\n{_lines(types)}\n }}' for presence, types in table.items())
    path.write_text("{\n" + ",\n".join(sections) + "\n}\n")


def _lines(rows: Mapping[str, list[str]]) -> str:
    return ",\n".join(f'  "{name}": {json.dumps(row)}' for name, row in rows.items())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("checkout", type=Path)
    structs = {}
    for path in sorted(parser.parse_args().checkout.glob("*/v[0-9]/types*.go")):
        structs |= parse_structs(".".join(path.parts[-3:-1]), path.read_text())
    if not structs:
        parser.error("the directory is not a checkout of github.com/kubernetes/api")
    previous, newest = (
        build_schema.shapes(build_schema.openapi_definitions(version)) for version in versions.SUPPORTED[-2:]
    )
    kinds = _update_resources(structs)
    roots = [name for kind, name in newest["kinds"].items() if kind.removesuffix("List") in kinds]
    fields = stored_fields(newest["types"], roots)
    _update_presence(fields, previous["types"])
    _update_messages(structs, fields)


if __name__ == "__main__":
    main()
