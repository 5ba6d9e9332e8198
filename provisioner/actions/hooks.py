"""Run the operator's own playbooks before and after provisioning, draining and upgrading."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from inventory.ansible_export import cluster_variables, connection_variables
from inventory.model import ClusterSpec, HostSpec, Role
from inventory.sources.kubespray import CLUSTER_GROUPS, ROLE_GROUPS
from provisioner.ansible_runs import start_ansible
from provisioner.errors import InventoryError, ProvisionError
from provisioner.execution.actions import Action, Change
from provisioner.execution.execute import Step, run_once
from provisioner.phases.connect import connect_hosts
from provisioner.phases.gather_facts import gather_facts
from provisioner.run import Run

EVENTS = ("provision", "drain", "upgrade")
AROUND_DRAIN = {"before": "before_drain", "after": "after_drain"}


class HookFailedError(ProvisionError):
    """One of the operator's playbooks failed."""


def require_playbooks(spec: ClusterSpec, *events: str) -> None:
    """Raise InventoryError if a playbook for these events is missing, so that a command fails before it starts."""
    for hook in (f"{moment}_{event}" for event in events for moment in ("before", "after")):
        for playbook in spec.hooks.get(hook, ()):
            if not Path(playbook).is_file():
                raise InventoryError(
                    f"cannot run the {hook} hook",
                    why=f"there is no file {playbook}",
                    next_step="Correct `hooks` in the inventory. If the inventory is in another directory on this "
                    "machine, pass it to `provision cluster` with --inventory first.",
                )


async def run_hook(run: Run, hook: str, hosts: Sequence[HostSpec]) -> None:
    """Run the hook's playbooks in order, limited to these hosts. Raises ProvisionError."""
    playbooks = run.spec.hooks.get(hook, ())
    if not playbooks or not hosts:
        return
    await connect_hosts(run, hosts, booting=False)
    await gather_facts(run, [host for host in hosts if host.name not in run.facts])
    for playbook in playbooks:
        run.progress.line(f"run the {hook} hook {Path(playbook).name}", hosts[0].name if len(hosts) == 1 else "")
        passwords = {"become_password": run.access.become_password, "ssh_password": run.access.password}
        async with start_ansible(playbook, limit=[host.name for host in hosts], check=False, **passwords) as ansible:
            inventory = _inventory(run, hook, hosts, ansible.plain_name)
            results = await ansible.run(inventory, lambda host, task: run.progress.line(f"changed: {task}", host))
        for pattern in ansible.patterns_without_hosts:
            run.progress.line(_skipped_play_message(Path(playbook).name, pattern, inventory["all"]))
        if failures := [f"{name}: {result.failed}" for name, result in sorted(results.items()) if result.failed]:
            raise HookFailedError(
                f"the {hook} hook {playbook} failed",
                why="; ".join(failures),
                next_step="Correct the playbook or the host, then run the same command again.",
            )


def hook_action(spec: ClusterSpec, hook: str) -> Action | None:
    """Return the action that runs the hook on all hosts, or None if the hook has no playbooks."""
    effects = tuple(
        Change("Run hooks", f"run the {hook} hook {Path(playbook).name}", is_routine=True)
        for playbook in spec.hooks.get(hook, ())
    )
    return Action(f"hook/{hook}", f"run the {hook} hook", effects=effects) if effects else None


def _skipped_play_message(playbook: str, pattern: str, everyone: Mapping[str, Any]) -> str:
    """A play for other hosts of the cluster is expected, because a hook is limited to the hosts that change."""
    groups = [name for name, group in everyone["children"].items() if group["hosts"]]
    if pattern in groups or pattern in everyone["hosts"]:
        return f"skip the play for {pattern} in {playbook}, because the hook runs on other hosts"
    return (
        f"warning: the play for {pattern} in {playbook} did nothing, because it matches none of the hook's hosts; the "
        f"groups are {', '.join(groups)}"
    )


def with_hooks(
    run: Run,
    host: HostSpec,
    step: Step,
    *,
    before: str = "",
    after: str = "",
    unless: Callable[[], Awaitable[bool]] | None = None,
) -> Step:
    """Return a step that runs hooks around `step`. They run even if the step has nothing to do, `unless` that holds."""
    if not run.spec.hooks.get(before) and not run.spec.hooks.get(after):
        return step
    require_playbooks(run.spec, (before or after).partition("_")[2])

    @run_once
    async def once() -> None:
        await run_hook(run, before, [host])
        await step.do()
        await run_hook(run, after, [host])

    async def done() -> bool:
        return (await once.done() or (unless is not None and await unless())) and await step.done()

    return Step(once.do, done)


def _inventory(run: Run, hook: str, hosts: Sequence[HostSpec], name: Callable[[Path], str]) -> dict[str, Any]:
    """List all hosts, so that a playbook can delegate tasks to those that it is not limited to."""
    everyone = {host.name: host for host in (*run.spec.hosts, *hosts)}.values()
    keys = {key: name(Path(key).expanduser()) for key in {host.ssh.key for host in everyone} if key}
    known_hosts = name(run.home.known_hosts)
    variables = {
        host.name: {
            **connection_variables(host, known_hosts, keys),
            "ansible_python_interpreter": run.facts[host.name].python_path if host.name in run.facts else "auto_silent",
            "hanse_host": {"name": host.name, "address": host.address, "roles": sorted(host.roles)},
        }
        for host in everyone
    }
    groups: dict[str, Any] = {
        group: {"hosts": {host.name: {} for host in everyone if host.has(Role(role))}}
        for role, names in ROLE_GROUPS.items()
        for group in (role, names[0])
    }
    groups[CLUSTER_GROUPS[0]] = {"hosts": groups["control_plane"]["hosts"] | groups["node"]["hosts"]}
    settings = cluster_variables(run.spec)
    shared = {
        "hanse_hook": hook,
        "hanse_kubeconfig": name(run.home.kubeconfig),
        "hanse_cluster": {key: settings[key] for key in ("name", "service_cidr", "pod_cidr", "dns_domain")},
    }
    return {"all": {"hosts": variables, "vars": shared, "children": groups}}
