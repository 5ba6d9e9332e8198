"""
What a cluster and its federation tell each other before a host is drained and rebooted. Pure.

Both sides patch one ConfigMap in the member, so the member needs no access to the federation. It exists while the
cluster has a window, or `provision os-update` needs it. Nodes can read it, but cannot change it.
"""

from typing import Annotated

import msgspec

from cluster.data.leases.maintenance import Announcement
from cluster.machinery.objects import Object, annotations_of
from cluster.maintenance.decoding import decode, text_in

NAMESPACE, NAME = "kube-system", "hanse-maintenance-window"
REQUEST = "request"
"""Key of the data: a Request as JSON. The member removes it when it will reboot no more hosts."""
STOPPED = "hanse.io/stopped"
"""Annotation: why no window changes a host. The member sets it after a failure, and only a person removes it."""
ANSWER = "federation.hanse.io/answer"
"""
Annotation: an Answer as JSON. While it exists, the member reboots no host without permission.

A federation therefore writes an empty Answer as soon as it sees the ConfigMap, and removes it when the member leaves.
"""


class Request(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """Covers all reboots of one window or command, which happen one at a time."""

    id: Annotated[str, msgspec.Meta(pattern="^[0-9a-z]{1,32}$")]
    downtime_seconds: Annotated[int, msgspec.Meta(ge=1, le=3600)]
    """How long a reboot is expected to stop a Pod that cannot run on another node."""
    is_command: bool = False
    """Whether `provision os-update` asks. A stopped window does not hold it, and it may use a remedy's turn."""
    announcement: Announcement | None = None
    """The drain or the reboot that is about to begin, during which no application with data may fail over."""


class Answer(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    granted: str = ""
    """The ID of the request that may proceed. The member checks it before each drain and each reboot."""
    reason: str = ""
    """Why the member must wait, such as "cluster west is being maintained"."""
    received: str | None = None
    """With a grant, the ID of the announcement that it covers, if any. A federation of 0.5.0 does not set it."""


def request_in(config_map: Object) -> Request | None:
    """Return the member's request, or None if it has no valid one."""
    return decode(text_in(config_map, REQUEST), Request)


def answer_in(config_map: Object) -> Answer | None:
    return decode(annotations_of(config_map).get(ANSWER, ""), Answer)


def refusal_in(config_map: Object) -> str:
    """Return why the federation does not allow a reboot now. Empty if it does, or if there is no federation."""
    if ANSWER not in annotations_of(config_map):
        return ""
    if (answer := answer_in(config_map)) is None:
        return "the federation's answer is invalid"
    if (request := request_in(config_map)) and answer.granted == request.id:
        return ""
    return f"the federation has not allowed a reboot: {answer.reason or 'it has not answered'}"
