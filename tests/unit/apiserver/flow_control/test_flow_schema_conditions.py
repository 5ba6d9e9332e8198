from typing import Any

from cluster.apiserver.flow_control.conditions import missing_condition


def schema(*conditions: dict[str, Any]) -> dict[str, Any]:
    return {"spec": {"priorityLevelConfiguration": {"name": "exempt"}}, "status": {"conditions": list(conditions)}}


def test_new_schema_gets_a_dangling_condition() -> None:
    condition = missing_condition(schema(), exists=True)
    assert condition is not None
    assert (condition["type"], condition["status"], condition["reason"]) == ("Dangling", "False", "Found")
    missing = missing_condition(schema(), exists=False)
    assert missing is not None
    assert (missing["status"], missing["reason"]) == ("True", "NotFound")


def test_unchanged_condition_is_not_rewritten_and_changed_one_gets_a_new_time() -> None:
    message = missing_condition(schema(), exists=True)
    assert message is not None
    message["lastTransitionTime"] = "2020-01-01T00:00:00Z"
    assert missing_condition(schema(message), exists=True) is None
    turned = missing_condition(schema(message), exists=False)
    assert turned is not None
    assert turned["lastTransitionTime"] != message["lastTransitionTime"]
