"""Reads the request of a member's window or command, and answers it. Each function raises ApiError."""

import msgspec

from cluster.api.resources import CONFIG_MAPS
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object, annotations_of
from cluster.maintenance.permission import ANSWER, NAME, NAMESPACE, Answer, request_in
from federation.membership.turns import REMEDY, WINDOW, Phase, Turn, describe_turn


async def read_window(member: ApiClient) -> Object:
    """Return the ConfigMap, which is empty if the member has no window. A list causes no errors in its metrics."""
    listed = await member.list(CONFIG_MAPS, namespace=NAMESPACE, field_selector=f"metadata.name={NAME}")
    return next(iter(listed["items"]), Object())


async def answer_window(member: ApiClient, window: Object, turn: Turn | None) -> None:
    if (request := request_in(window)) is None or turn is None:
        answer = Answer()
    elif turn.request != WINDOW + request.id and not (request.is_command and turn.request.startswith(REMEDY)):
        answer = Answer(reason=f"other maintenance of this cluster {describe_turn(turn)}")
    elif turn.phase == Phase.GRANTED and not turn.message:
        answer = Answer(granted=request.id, received=turn.announcement.id if turn.announcement else "")
    else:
        answer = Answer(reason=turn.failure or turn.message or "it is preparing the maintenance")
    if (text := msgspec.json.encode(answer).decode()) != annotations_of(window).get(ANSWER):
        # With the version, a former leader cannot overwrite a later answer.
        metadata = {"resourceVersion": window["metadata"]["resourceVersion"], "annotations": {ANSWER: text}}
        await member.patch(CONFIG_MAPS, NAME, {"metadata": metadata}, namespace=NAMESPACE)
