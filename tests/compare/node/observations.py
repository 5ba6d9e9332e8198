"""Match API objects against patterns, and remove from them what varies between runs."""

import fnmatch
import re
from collections.abc import Iterable, Mapping
from typing import Any

from cluster.machinery.objects import Object

_VARYING = (
    (re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"), "$UID"),
    (re.compile(r"\b[0-9a-f]{64}\b"), "$ID"),
    (re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ"), "$TIME"),
    (re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{9}(Z|[+-]\d\d:\d\d)"), "$NANOTIME"),
    (re.compile(r"kube-api-access-\w{5}"), "kube-api-access"),
)
_REWORDED_SINCE_1_34 = (
    (re.compile(r"^Created container: \S+$"), "Container created"),
    (re.compile(r"^Started container \S+$"), "Container started"),
    (re.compile(r" already present on machine$"), " already present on machine and can be accessed by the pod"),
)
_EPOCH = "1970-01-01T00:00:00Z"


def matches(pattern: Any, value: Any) -> bool:
    """
    Return whether a JSON value has everything that the pattern has.

    Each item of a list in the pattern must match some item of the value. Strings are globs, and None matches an absent
    field.
    """
    if isinstance(pattern, dict):
        return isinstance(value, dict) and all(matches(part, value.get(key)) for key, part in pattern.items())
    if isinstance(pattern, list):
        return isinstance(value, list) and all(any(matches(part, item) for item in value) for part in pattern)
    if isinstance(pattern, str):
        return isinstance(value, str) and fnmatch.fnmatchcase(value, pattern)
    return bool(pattern == value)


def substituted(value: Any, replacements: Mapping[str, str]) -> Any:
    """Replace text in all strings of a JSON value."""

    def replace(text: str) -> str:
        for old, new in replacements.items():
            text = text.replace(old, new)
        return text

    return _map_strings(value, replace)


def normalized(value: Any, variables: Mapping[str, str], node_ip: str) -> Any:
    """Replace the values of the variables with their names, and addresses, IDs and times with placeholders."""
    addresses = re.compile(re.escape(node_ip.rpartition(".")[0]) + r"\.\d+")

    def replace(text: str) -> str:
        if text == _EPOCH:
            return text
        text = addresses.sub(lambda address: "$NODE_IP" if address[0] == node_ip else "$POD_IP", text)
        for name, content in variables.items():
            text = text.replace(content, name)
        for expression, placeholder in _VARYING:
            text = expression.sub(placeholder, text)
        return text

    return _map_strings(value, replace)


def status_of(pod: Object) -> Object:
    """Return the Pod's status with conditions by type and container statuses by name, so that paths are readable."""
    status = dict(pod.get("status") or {})
    for field, key in (
        ("conditions", "type"),
        ("initContainerStatuses", "name"),
        ("containerStatuses", "name"),
        ("ephemeralContainerStatuses", "name"),
    ):
        if field in status:
            status[field] = {item[key]: {k: v for k, v in item.items() if k != key} for item in status[field]}
    return status


def event_lines(events: Iterable[Object]) -> dict[str, list[str]]:
    """Return the distinct messages by type, reason and container. Counts and order depend on timing."""
    messages: dict[str, set[str]] = {}
    for event in events:
        key = " ".join(filter(None, (event["type"], event["reason"], event["involvedObject"].get("fieldPath"))))
        messages.setdefault(key, set()).add(event.get("message", ""))
    return {key: sorted(texts) for key, texts in sorted(messages.items())}


def in_current_wording(message: str) -> str:
    """Return an Event message of upstream's kubelet as Kubernetes 1.36 words it."""
    for expression, replacement in _REWORDED_SINCE_1_34:
        message = expression.sub(replacement, message)
    return message


def _map_strings(value: Any, function: Any) -> Any:
    if isinstance(value, dict):
        return {function(key): _map_strings(item, function) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [_map_strings(item, function) for item in value]
    return function(value) if isinstance(value, str) else value
