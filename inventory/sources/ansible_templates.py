"""Replace references such as `{{ domain }}` in Ansible variables. Other template syntax is never evaluated. Pure."""

import re
from collections.abc import Mapping
from typing import Any

from inventory.sources.ansible_inventory import ENCRYPTED, UNSAFE
from inventory.yaml_tree import MAX_BYTES, MAX_DEPTH

_REFERENCE = re.compile(r"\{\{\s*([A-Za-z_]\w*)\s*\}\}")
_NOT_EVALUATED = "templates and Ansible Vault values are not evaluated; write the value itself"


class TemplateError(Exception):
    """The value cannot be determined without running Ansible."""


class Expansion:
    """Expands a value within one limit on its size. `names` are the variables that it was made from."""

    def __init__(self, variables: Mapping[str, Any]) -> None:
        self.names: set[str] = set()
        self._variables = variables
        self._size = 0

    def variable(self, name: str, through: tuple[str, ...] = ()) -> Any:
        """Return the value of a variable. Raises TemplateError."""
        if name not in self._variables:
            raise TemplateError(f"refers to the variable {name}, which the inventory does not set for this host")
        if name in through:
            raise TemplateError(f"the variable {name} refers to itself")
        if len(through) > MAX_DEPTH:
            raise TemplateError(f"references are nested more than {MAX_DEPTH} deep")
        self.names.add(name)
        return self._value(self._variables[name], (*through, name))

    def _value(self, value: Any, through: tuple[str, ...]) -> Any:
        self._size += 1 + (len(value) if isinstance(value, str) else 0)
        if self._size > MAX_BYTES:
            raise TemplateError(f"expands to more than {MAX_BYTES} bytes")
        if isinstance(value, list):
            return [self._value(item, through) for item in value]
        if isinstance(value, dict) and value.keys() == {UNSAFE}:
            self._size += len(str(value[UNSAFE]))
            return value[UNSAFE]
        if isinstance(value, dict):
            return {key: self._value(item, through) for key, item in value.items()}
        if not isinstance(value, str):
            return value
        if any(mark in _REFERENCE.sub("", value) for mark in ("{{", "{%", ENCRYPTED)):
            raise TemplateError(_NOT_EVALUATED)
        if whole := _REFERENCE.fullmatch(value):
            return self.variable(whole[1].lower(), through)
        return _REFERENCE.sub(lambda reference: self._text(reference[1].lower(), through), value)

    def _text(self, name: str, through: tuple[str, ...]) -> str:
        value = self.variable(name, through)
        if isinstance(value, dict | list | None):
            raise TemplateError(f"uses the variable {name} as text, but it is not a string or a number")
        return str(value)
