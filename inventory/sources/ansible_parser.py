"""
Parse an inventory with Ansible's INI or YAML plugin. `ansible_inventory` runs this file as a program.

It reads `{"ini": TEXT}` or `{"yaml": DOCUMENT}` and prints the groups and hosts as JSON. Only these two plugins are
used, so scripts, other plugins and templates never run. A separate process keeps Ansible's global state out of Hanse.
"""

import json
import sys
from typing import Any


class _Source:
    """Stands in for Ansible's DataLoader, so that the plugins read no files."""

    def __init__(self, request: dict[str, Any]) -> None:
        self._request = request

    def _get_file_contents(self, path: str) -> tuple[bytes, bool]:
        return self._request["ini"].encode(), True

    def load_from_file(self, path: str, **options: Any) -> Any:
        return self._request["yaml"]


def parse(request: dict[str, Any]) -> dict[str, Any]:
    from ansible.errors import AnsibleError
    from ansible.inventory.data import InventoryData
    from ansible.plugins.loader import init_plugin_loader, inventory_loader

    init_plugin_loader()
    data = InventoryData()
    data.current_source = "/inventory"
    plugin, line = inventory_loader.get(next(iter(request))), 0

    def fail_at_line(message: str) -> None:
        nonlocal line
        line = plugin._origin.line_num  # the INI plugin forgets it before it reports the error
        raise AnsibleError(message)

    plugin._raise_error = fail_at_line
    try:
        plugin.parse(data, _Source(request), data.current_source)
        data.reconcile_inventory()
    except AnsibleError as error:
        return {"error": str(error.__cause__ or error), "line": line}
    groups = {
        name: {"vars": group.vars, "order": [group.depth, group.priority], "hosts": [h.name for h in group.get_hosts()]}
        for name, group in data.groups.items()
    }
    return {"groups": groups, "hosts": {name: host.vars for name, host in data.hosts.items()}}


if __name__ == "__main__":
    json.dump(parse(json.load(sys.stdin)), sys.stdout, default=str)
