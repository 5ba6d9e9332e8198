"""The body and the response of PUT /hanse/batch, which carries several requests about copies to one kubelet."""

from typing import Annotated

import msgspec


class Call(msgspec.Struct, frozen=True):
    method: str
    parts: tuple[str, ...]
    """The path after /hanse."""
    params: dict[str, str] = {}


class Reply(msgspec.Struct, frozen=True):
    """What the call would have got as a request of its own."""

    code: int
    body: object


Batch = Annotated[list[Call], msgspec.Meta(max_length=256)]
