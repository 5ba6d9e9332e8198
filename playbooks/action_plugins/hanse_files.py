"""
The action plugin for the module `hanse_files`. It runs on the operator's machine.

It pipes the module's source and the declarations of all roles to the host's Python. Ansible's own packaging would make
every host compile Ansible's module library, which takes several times as long as installing the files.

`copies` maps a path below `copies_root` to a file on the operator's machine. `copies_owners` assigns owners; the first
matching pattern applies. `copies_renewed` lists certificate and key pairs, without suffix, that the host renews itself;
they are overwritten only when the operator's copy changes. Files with keys get mode 0600 and all others 0644, unless
`copies_mode` is set, in which case changes are also reported by file name. The content is sent in the payload that is
piped over SSH, never in argv, a variable or a log. The same holds for an entry of `files` with a `source`: a file on
the operator's machine that is appended to the entry's `content`.
"""

from __future__ import annotations

import base64
import fnmatch
import json
import re
import shlex
from pathlib import Path
from typing import Any

from ansible.errors import AnsibleActionFail
from ansible.plugins.action import ActionBase

SECRET_NAMES = (".key", "encryption.yaml", "credentials")
MODULE = Path(__file__).parents[1] / "library" / "hanse_files.py"
PYTHON_ARGUMENTS = ("-IBS", "-Xutf8", "-c", "import json, sys; exec(json.loads(sys.stdin.readline()))")


class ActionModule(ActionBase):  # type: ignore[misc]  # ansible publishes no types
    """Add the files from the operator's machine to the declarations, and run the module."""

    def run(self, tmp: str | None = None, task_vars: dict[str, Any] | None = None) -> dict[str, Any]:
        result: dict[str, Any] = super().run(tmp, task_vars)
        arguments = self._task.args
        roles = json.loads(json.dumps(arguments["roles"]))  # a copy, because roles may share variables
        contents = {path: content for role in roles for path, content in self._take_copies(role)}
        contents |= {path: content for role in roles for path, content in self._take_sources(role)}
        if hardening := arguments.get("hardening"):
            harden(roles, hardening)
        if proxy := arguments.get("proxy"):
            use_proxy(roles, proxy)
        state = arguments.get("state", "present")
        request = {"state": state, "roles": roles, "contents": contents, "check": bool(self._task.check_mode)}
        variables = task_vars or {}
        python = variables.get("hanse_python") or [variables.get("ansible_python_interpreter", "/usr/bin/python3")]
        done = self._low_level_execute_command(
            shlex.join([*python, *PYTHON_ARGUMENTS]),
            in_data=f"{json.dumps(MODULE.read_text())}\n{json.dumps(request)}\n".encode(),
        )
        # sudo and its PAM modules may print other lines.
        replies = [line for line in done["stdout"].splitlines() if line.startswith('{"changed": ')]
        if done["rc"] != 0 or not replies:
            output = (done["stderr"] or done["stdout"]).strip()[-500:]
            raise AnsibleActionFail(f"Python exited with code {done['rc']} on the host: {output}")
        result.update(json.loads(replies[-1]))
        return result

    def _take_copies(self, role: dict[str, Any]) -> list[tuple[str, str]]:
        """Return the host path and base64 content of each copy, and replace the options by `secrets` and `renewed`."""
        copies, root = role.pop("copies", None) or {}, role.pop("copies_root", "/")
        owners, renewed = role.pop("copies_owners", None) or [], role.pop("copies_renewed", None) or []
        mode = role.pop("copies_mode", None)
        role["renewed"] = [f"{root}/{stem}" for stem in renewed if f"{stem}.crt" in copies]
        role["secrets"] = [
            {
                "path": f"{root}/{name}",
                "mode": mode or ("0600" if name.endswith(SECRET_NAMES) else "0644"),
                "named": bool(mode),
                "owner": next((rule["owner"] for rule in owners if fnmatch.fnmatch(name, rule["match"])), "root"),
            }
            for name in copies
        ]
        return [(f"{root}/{name}", _read(source, name)) for name, source in copies.items()]

    def _take_sources(self, role: dict[str, Any]) -> list[tuple[str, str]]:
        """Return the host path and base64 content of each file with a `source`, and move it to `secrets`."""
        files = [file for file in role.get("files", []) if file.get("source")]
        role["files"] = [file for file in role.get("files", []) if not file.get("source")]
        role["secrets"] += [
            {"path": file["path"], "mode": file["mode"], "owner": file.get("owner", "root"), "named": True}
            for file in files
        ]
        return [(file["path"], _read(file["source"], file["path"], file["content"])) for file in files]


def harden(roles: list[dict[str, Any]], hardening: dict[str, Any]) -> None:
    """Apply the option `hardening` to the roles' declarations; see inventory.hardening.export."""
    for key in ("users", "directories"):
        roles[0][key] = [*roles[0].get(key, []), *hardening[key]]
    for role in (role for role in roles if not role.get("exclusive")):  # the operator's own files stay as declared
        for unit in role.get("units", []):
            unit["mode"] = hardening["unit_mode"]
            unit["content"] = with_directives(unit["content"], hardening["units"].get(unit["name"], {}))
        for file in (*role.get("files", []), *role["secrets"]):
            if rule := next(
                (rule for rule in hardening["files"] if fnmatch.fnmatch(file["path"], rule["match"])), None
            ):
                file.update({key: rule[key] for key in ("mode", "owner") if key in rule}, show_diff=True)


def use_proxy(roles: list[dict[str, Any]], proxy: dict[str, Any]) -> None:
    """Add the environment file of the option `proxy` to the first role, and to the units that the option names."""
    roles[0]["files"].append(proxy["file"])
    for unit in (unit for role in roles for unit in role.get("units", []) if unit["name"] in proxy["units"]):
        path = proxy["file"]["path"]
        unit["content"] = unit["content"].replace("[Service]\n", f"[Service]\nEnvironmentFile={path}\n", 1)
        unit["inputs"] = [*unit.get("inputs", []), path]


def with_directives(unit: str, directives: dict[str, str]) -> str:
    """Set directives in a unit's [Service] section, in place of any with the same name."""
    for name in directives:
        unit = re.sub(rf"^{name}=.*\n", "", unit, flags=re.MULTILINE)
    lines = "".join(f"{name}={value}\n" for name, value in sorted(directives.items()))
    return unit.replace("[Service]\n", f"[Service]\n{lines}", 1)


def _read(source: str, name: str, prefix: str = "") -> str:
    try:
        return base64.b64encode(prefix.encode() + Path(source).read_bytes()).decode()
    except OSError as failure:
        raise AnsibleActionFail(f"cannot read {source} for {name}: {failure}") from failure
