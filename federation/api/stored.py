"""The base class for typed records that are stored as JSON in a Placement. Pure."""

import msgspec

from cluster.machinery.objects import Object


class Stored(msgspec.Struct, frozen=True, omit_defaults=True, rename="camel"):
    """A field is omitted if it has its default value, unless that comes from a function."""

    def as_json(self) -> Object:
        fields: Object = msgspec.json.decode(msgspec.json.encode(self))  # to_builtins would keep tuples
        return fields
