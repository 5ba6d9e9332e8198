"""
Why something has failed, as data. Pure.

Errors and Events have upstream's fields and messages, which only people can read. The component that knows the cause
adds it as a header of the response or an annotation of the Event or the Node, and the cluster's problems are derived
from that.
"""

from typing import NamedTuple
from urllib.parse import quote, unquote

from cluster.machinery.objects import Object, annotations_of

HEADER = "Hanse-Cause"
ANNOTATION = "status.hanse.io/cause"
_LONGEST_PART = 512


class Cause(NamedTuple):
    reason: str
    """One word in CamelCase."""
    name: str = ""
    """The object that is in the way."""
    detail: str = ""

    def encode(self) -> str:
        return " ".join(quote(part[:_LONGEST_PART], safe="/=,", errors="replace") for part in self).rstrip()


def decode_cause(text: str) -> Cause | None:
    return Cause(*map(unquote, text.split(" ")[:3])) if text else None


def cause_of(obj: Object) -> Cause | None:
    """Return the cause in an Event or a Node. It is untrusted, because users can write their namespaces' Events."""
    return decode_cause(annotations_of(obj).get(ANNOTATION, ""))
