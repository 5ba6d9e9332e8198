"""
How a cluster's maintenance window asks its federation for permission to reboot hosts. Pure.

Both sides patch one ConfigMap in the member, so the member needs no access to the federation. It exists only while the
cluster has a window. Nodes can read it, but cannot change it.
"""

from typing import Annotated

import msgspec

from cluster.machinery.objects import Object, annotations_of
from cluster.maintenance.decoding import decode, text_in

NAMESPACE, NAME = "kube-system", "hanse-maintenance-window"
REQUEST = "request"
"""Key of the data: a Request as JSON. The member removes it when it will reboot no more hosts in this window."""
STOPPED = "hanse.io/stopped"
"""Annotation: why no window changes a host. The member sets it after a failure, and only a person removes it."""
ANSWER = "federation.hanse.io/answer"
"""
Annotation: an Answer as JSON. While it exists, the member reboots no host without permission.

A federation therefore writes an empty Answer as soon as it sees the ConfigMap, and removes it when the member leaves.
"""


class Request(msgspec.Struct, frozen=True, rename="camel"):
    """Covers all reboots of one window, which happen one at a time."""

    id: Annotated[str, msgspec.Meta(pattern="^[0-9a-z]{1,32}$")]
    downtime_seconds: Annotated[int, msgspec.Meta(ge=1, le=3600)]
    """How long a reboot is expected to stop a Pod that cannot run on another node."""


class Answer(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    granted: str = ""
    """The ID of the request that may proceed. The member checks it before each drain and each reboot."""
    reason: str = ""
    """Why the member must wait, such as "cluster west is being maintained"."""


def request_in(config_map: Object) -> Request | None:
    """Return the member's request, or None if it has no valid one."""
    return decode(text_in(config_map, REQUEST), Request)


def refusal_in(config_map: Object) -> str:
    """Return why the federation does not allow a reboot now. Empty if it does, or if there is no federation."""
    if (text := annotations_of(config_map).get(ANSWER)) is None:
        return ""
    try:
        answer = msgspec.json.decode(text, type=Answer)
    except msgspec.DecodeError as error:
        return f"the federation's answer is invalid: {error}"
    if (request := request_in(config_map)) and answer.granted == request.id:
        return ""
    return f"the federation has not allowed a reboot: {answer.reason or 'it has not answered'}"
