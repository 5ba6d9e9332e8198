"""
ControllerRevisions, whose data upstream stores and compares as raw JSON text.

Data that was created with whitespace can be updated only with the same whitespace, which no patch preserves, so even
labeling such a revision is rejected. This server stores compact JSON and marks such data with one leading space.
"""

import re
from typing import Any

import orjson

from cluster.apiserver.registry.kinds import Kind
from cluster.machinery.objects import Object
from cluster.store.encoding import Entry

_STORED = b'"data": '
_SPACES = re.compile(rb'"[^"\\]*(?:\\.[^"\\]*)*"?|(\s)')


class Spaced(dict[str, Any]):
    """Data that was submitted with whitespace. A JSON round trip, as in a patch, produces a plain dict."""

    __slots__ = ()


class RevisionKind(Kind):
    __slots__ = ()

    def inspect_body(self, obj: Object, body: bytes) -> None:
        data = obj.get("data")
        if type(data) is not dict or not any(match[1] for match in _SPACES.finditer(body)):
            return
        if orjson.dumps(data) not in body:
            obj["data"] = Spaced(data)

    def decode(self, entry: Entry) -> Object:
        obj = super().decode(entry)
        if _STORED in entry.item and isinstance(obj.get("data"), dict):
            obj["data"] = Spaced(obj["data"])
        return obj

    def to_storage(self, obj: Object) -> Object:
        data = obj.get("data")
        return {**obj, "data": orjson.Fragment(b" " + orjson.dumps(data))} if type(data) is Spaced else obj
