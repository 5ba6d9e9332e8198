"""Commands that run in an application's containers before and after a backup. The annotations are those of Velero."""

import asyncio
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from typing import Literal

import msgspec

from cluster.client.pod_exec import exit_code_of, pod_command
from cluster.client.rest import ApiClient
from cluster.data.applications.workloads import is_using, pod_of
from cluster.data.errors import BackupError
from cluster.data.kinds import SESSION, title_of
from cluster.durations import go_seconds
from cluster.machinery.labels import Selector
from cluster.machinery.objects import Object, annotations_of, key_of, labels_of, name_of
from cluster.machinery.status_errors import ApiError

Phase = Literal["pre", "post"]
_SHOWN_BYTES, _SHOWN_PODS = 500, 3
DOMAIN = "hook.backup.velero.io"
"""Without `pre.` or `post.`, it declares a pre hook."""
_COMMANDS = tuple(f"{prefix}{DOMAIN}/command" for prefix in ("pre.", "post.", ""))
_UNSUPPORTED = (
    "init.hook.restore.velero.io/container-image", "post.hook.restore.velero.io/command", "k8up.io/backupcommand",
)  # fmt: skip


class HookError(BackupError):
    def __init__(self, why: str, next_step: str = "", *, is_tolerated: bool = False) -> None:
        super().__init__(why, next_step)
        self.is_tolerated = is_tolerated
        """Whether the hook's annotation on-error says Continue."""


@dataclass(frozen=True, slots=True)
class Hook:
    container: str
    command: list[str]
    seconds: float
    may_fail: bool


def annotation(phase: Phase, field: str) -> str:
    return f"{phase}.{DOMAIN}/{field}"


def hook_of(pod: Object, phase: Phase) -> Hook | None:
    annotations = annotations_of(pod)
    if phase == "pre" and not annotations.get(annotation(phase, "command")):
        annotations = {f"pre.{key}": value for key, value in annotations.items() if key.startswith(f"{DOMAIN}/")}
    if not (text := annotations.get(annotation(phase, "command"), "").strip()):
        return None
    containers = [entry["name"] for entry in (*pod["spec"]["containers"], *(pod["spec"].get("initContainers") or ()))]
    container = annotations.get(annotation(phase, "container"), containers[0])
    try:
        command = msgspec.json.decode(text, type=list[str]) if text.startswith("[") else [text]
        if container not in containers:
            raise ValueError(f"there is no container {container}")
        seconds = go_seconds(annotations.get(annotation(phase, "timeout"), "30s"))
        return Hook(container, command, seconds, annotations.get(annotation(phase, "on-error")) == "Continue")
    except (ValueError, msgspec.DecodeError) as error:
        raise HookError(f"the {phase} hook of Pod {name_of(pod)} is invalid: {error}") from error


def active_pods(pods: Iterable[Object], selector: Selector, claims: Collection[str]) -> list[Object]:
    """Return the Pods whose hooks concern a backup."""
    return [
        pod
        for pod in pods
        if is_using(pod, claims) or (_is_running(pod) and selector.matches(labels_of(pod)))
        if SESSION not in labels_of(pod)
    ]


def unrun_hooks(objects: Sequence[Object], runs_hooks: bool) -> str:
    """Name the hooks of these Pods and workloads that are not run, with the reason. Empty if there are none."""
    found = [] if runs_hooks else [(_declaring(objects, *_COMMANDS), "backup hooks", "the consistency is Stopped")]
    found += [(_declaring(objects, key), f"hooks in {key}", "that annotation is not supported") for key in _UNSUPPORTED]
    return "; ".join(f"the {what} of {who} are not run, because {why}" for who, what, why in found if who)


def _declaring(objects: Iterable[Object], *keys: str) -> str:
    titles = sorted(
        {title_of(obj) for obj in objects if (pod := pod_of(obj)) and any(map(annotations_of(pod).get, keys))}
    )
    return ", ".join(titles[:_SHOWN_PODS]) + (f" and {len(titles) - _SHOWN_PODS} more" * (len(titles) > _SHOWN_PODS))


def pods_with_hooks(
    pods: Iterable[Object], selector: Selector, claims: Collection[str], *, is_required: bool = True
) -> list[Object]:
    """Return the running Pods that have hooks. If hooks are required, raises BackupError unless all of them can run."""
    active = active_pods(pods, selector, claims)
    hooked = [pod for pod in active if any(annotations_of(pod).get(key, "").strip() for key in _COMMANDS)]
    if is_required and active and not hooked:
        raise BackupError("no Pod has a hook", f"Add the annotation {annotation('pre', 'command')}.")
    for pod in hooked if is_required else ():
        if not _is_running(pod):
            raise BackupError(f"Pod {name_of(pod)} has not started, so its hooks cannot run")
        hook_of(pod, "pre")
        hook_of(pod, "post")
    return list(filter(_is_running, hooked))


def _is_running(pod: Object) -> bool:
    return (pod.get("status") or {}).get("phase") == "Running"


def require_same_processes(before: Iterable[Object], after: Iterable[Object]) -> None:
    """A hook has no effect on a container that starts after it."""

    def processes(pod: Object) -> tuple[str, int]:
        return pod["metadata"]["uid"], sum(
            entry["restartCount"] for entry in pod["status"].get("containerStatuses", ())
        )

    if set(map(processes, before)) != set(map(processes, after)):
        raise HookError("a Pod with hooks has started, restarted or ended during the copy")


async def run_hook(client: ApiClient, pod: Object, phase: Phase) -> None:
    """Run the Pod's hook, if it has one. Raises HookError if it fails."""
    if (hook := hook_of(pod, phase)) is None:
        return
    title, output = f"the {phase} hook of Pod {name_of(pod)}", b""
    try:
        async with asyncio.timeout(hook.seconds), pod_command(client, key_of(pod), hook.container, hook.command) as run:
            while chunk := await run.read():
                output = (output + chunk[1])[-_SHOWN_BYTES:]
    except TimeoutError:
        advice = f"Set the annotation {annotation(phase, 'timeout')}."
        raise HookError(f"{title} did not end in {hook.seconds:g} s", advice, is_tolerated=hook.may_fail) from None
    except ApiError as error:
        raise HookError(f"{title} could not be run: {error}", is_tolerated=hook.may_fail) from error
    if code := exit_code_of(run.status):
        detail = output.decode(errors="replace").strip() or msgspec.json.decode(run.status).get("message")
        raise HookError(f"{title} failed with exit code {code}: {detail}", is_tolerated=hook.may_fail)
