"""Asks the leading controller manager for a test message, so that it takes the same path as a real one."""

import contextlib
import uuid
from collections.abc import Callable, Iterator, Mapping

from cluster.api.resources import CONFIG_MAPS, SECRETS
from cluster.cli_support.errors import CommandError
from cluster.client.rest import ApiClient
from cluster.machinery.objects import annotations_of
from cluster.machinery.status_errors import NotFound
from cluster.notifications.notifier import TEST, result_of_test
from cluster.notifications.receivers import NAME, receivers_in
from cluster.waiting import Wait

WAIT_SECONDS = 90


async def request_test(api: ApiClient, namespace: str, error: Callable[..., CommandError]) -> dict[str, str]:
    """Return each receiver's error, which is empty if it accepted the message. Raises `error` and ApiError."""
    secret = {}
    with contextlib.suppress(NotFound):
        secret = await api.get(SECRETS, NAME, namespace=namespace)
    if not receivers_in(secret):
        raise error(
            "there is no receiver",
            why=f"Secret {namespace}/{NAME} does not exist or has no URL",
            next_step=f"Create it with `kubectl -n {namespace} create secret generic {NAME} --from-file=webhook=FILE`.",
        )
    requests = {await _write_request(api, namespace)}
    try:
        wait = Wait(WAIT_SECONDS, 1)
        while await wait.pause():
            # Another command can replace or remove the request. A later test includes this command's receivers too.
            pending = annotations_of(await api.get(SECRETS, NAME, namespace=namespace)).get(TEST)
            with contextlib.suppress(NotFound):
                data = (await api.get(CONFIG_MAPS, NAME, namespace=namespace)).get("data") or {}
                for request in requests:
                    if (errors := result_of_test(data, request)) is not None:
                        return errors
            requests.add(pending or await _write_request(api, namespace))
    finally:
        await api.patch(SECRETS, NAME, {"metadata": {"annotations": {TEST: None}}}, namespace=namespace)
    raise error(
        "no test message was sent",
        why=f"the controller manager did not respond within {WAIT_SECONDS} s",
        next_step="Check that it is running, and upgrade it if it runs an earlier release.",
    )


async def _write_request(api: ApiClient, namespace: str) -> str:
    request = uuid.uuid4().hex
    await api.patch(SECRETS, NAME, {"metadata": {"annotations": {TEST: request}}}, namespace=namespace)
    return request


def result_lines(errors: Mapping[str, str]) -> Iterator[str]:
    return (f"{name}: failed: {error}" if error else f"{name}: delivered" for name, error in errors.items())
