"""
Match conditions of authorization webhooks: CEL expressions over `request`, a SubjectAccessReview spec.

Source: k8s.io/apiserver, pkg/authorization/cel.
"""

from typing import Any

from cluster.api.cel.environment import dynamic
from cluster.api.cel.values import CelError
from cluster.machinery.objects import Object

_ENVIRONMENT = dynamic("request")


def check(expression: str) -> None:
    """Raise ValueError if the expression does not compile."""
    try:
        _ENVIRONMENT.compile(expression)
    except CelError as error:
        raise ValueError(str(error)) from None


def value(expression: str, spec: Object) -> Any:
    """Evaluate the expression. Raises ValueError on failure."""
    request = {"user": "", "uid": "", "groups": [], "extra": {}, **spec}
    if "resourceAttributes" in spec:
        # Missing strings default to empty, as in upstream's type.
        names = ("namespace", "verb", "group", "version", "resource", "subresource", "name")
        request["resourceAttributes"] = {**dict.fromkeys(names, ""), **spec["resourceAttributes"]}
    try:
        return _ENVIRONMENT.compile(expression).evaluate({"request": request})[0]
    except CelError as error:
        raise ValueError(f"expression '{expression}' resulted in error: {error}") from None
