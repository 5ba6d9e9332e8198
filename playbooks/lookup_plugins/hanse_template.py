"""
The lookup `hanse_template`: Ansible's `template` lookup, without its deep copy of all variables.

The variables include lists of all hosts, such as `groups`, so that copy makes every file of every host cost more in a
larger cluster. The roles' templates do not modify variables, so they can share them.

A template is found by its file name in any role, or else in `playbooks/templates`.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

from ansible.plugins.loader import lookup_loader
from ansible.plugins.lookup import LookupBase

ROLES = Path(__file__).parents[1] / "roles"


class SharedValues(dict[str, Any]):
    """Variables whose deep copy shares their values."""

    def __deepcopy__(self, memo: dict[int, Any]) -> dict[str, Any]:
        return dict(self)


class LookupModule(LookupBase):  # type: ignore[misc]  # ansible publishes no types
    def run(self, terms: list[str], variables: dict[str, Any] | None = None, **options: Any) -> Any:
        template = lookup_loader.get("ansible.builtin.template", loader=self._loader, templar=self._templar)
        paths = [str(next(ROLES.glob(f"*/templates/{name}"), name)) for name in terms]
        return template.run(paths, SharedValues(variables or {}), **options)
