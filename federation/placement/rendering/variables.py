"""Expands `${cluster.name}` and similar variables in the values of an override rule. Pure."""

import re
from typing import Any

from federation.placement.members import Member

_VARIABLE = re.compile(r"(\$?)\$\{(cluster\.[^${}]*|data\.cluster)\}")
_LABEL = "cluster.labels."
NO_DATA = "no policy with failover.data selects the object, or no cluster has its data"


def expand(value: Any, member: Member, data_cluster: str = "") -> Any:
    """
    Return the overriders with variables replaced in every string below a `value` field. `$${` stands for `${`.

    Paths, operators and map keys stay unchanged. Raises ValueError for a variable that the member has no value for.
    """
    if isinstance(value, list):
        return [expand(item, member, data_cluster) for item in value]
    if isinstance(value, dict):
        return {
            key: (_expand_value if key == "value" else expand)(item, member, data_cluster)
            for key, item in value.items()
        }
    return value


def _expand_value(value: Any, member: Member, data_cluster: str) -> Any:
    if isinstance(value, str):
        return _VARIABLE.sub(lambda match: match[0][1:] if match[1] else _lookup(match[2], member, data_cluster), value)
    if isinstance(value, list):
        return [_expand_value(item, member, data_cluster) for item in value]
    if isinstance(value, dict):
        return {key: _expand_value(item, member, data_cluster) for key, item in value.items()}
    return value


def _lookup(name: str, member: Member, data_cluster: str) -> str:
    if name == "data.cluster":
        if not data_cluster:
            raise ValueError(f"${{{name}}} has no value: {NO_DATA}")
        return data_cluster
    if name.startswith(_LABEL):
        key = name.removeprefix(_LABEL)
        if key not in member.labels:
            raise ValueError(f"${{{name}}} has no value: cluster {member.name} has no label {key}")
        return member.labels[key]
    fields = {"cluster.name": member.name, "cluster.region": member.region, "cluster.provider": member.provider}
    if name not in fields:
        raise ValueError(f"unknown variable ${{{name}}}: use {', '.join(fields)} or {_LABEL}KEY")
    if not fields[name]:
        raise ValueError(f"${{{name}}} has no value in cluster {member.name}")
    return fields[name]
