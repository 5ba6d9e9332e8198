"""Says why a backup is inconsistent, and how to get a good one. Pure."""

from collections.abc import Sequence

from cluster.data.backups.history.lines import Backup

FILES_CHANGED, HOOK_FAILED = "FilesChanged", "HookFailed"
"""Reasons of a BackupSchedule's conditions."""
ANY_CLUSTER = "CLUSTER"
"""Stands in a command for the name of the cluster, which its controllers do not know."""
_SHOWN = 5


def reason_of(backup: Backup) -> str:
    return HOOK_FAILED if backup.hook_failed else FILES_CHANGED if backup.changed else ""


def why_inconsistent(backup: Backup, hook_failures: Sequence[str] = ()) -> str:
    """Return an empty string for a consistent backup. Only the backup's writer knows the details of its hooks."""
    reasons = list(hook_failures[:_SHOWN] or ["a hook failed"] * backup.hook_failed)
    if changed := backup.changed:
        claims = ", ".join(changed[:_SHOWN]) + f" and {len(changed) - _SHOWN} more" * (len(changed) > _SHOWN)
        reasons.append(f"files of claim{'s' * (len(changed) > 1)} {claims} changed while they were read")
    return ", and ".join(reasons)


def how_to_name(backup: Backup) -> str:
    return f"give `provision backup restore` the option --backup {backup.name}, or set a VolumeRestore's spec.backup"


def remedy_for(backup: Backup, namespace: str, cluster: str = ANY_CLUSTER) -> str:
    """Return what makes the next backup good, for the command or for the schedule that has taken this one."""
    steps = ["Correct the hook, or remove its annotation."] * backup.hook_failed
    if backup.changed:
        claims = " ".join(f"{namespace}/{claim}" for claim in backup.changed[:_SHOWN])
        convert = f"provision nodes move-volume {cluster} {claims} --storage-class instant"
        stopped, live = (
            f"set spec.consistency to {level}" if backup.schedule else f"use --consistency {level.lower()}"
            for level in ("Stopped", "Live")
        )
        steps.append(
            f"Convert to a class with instant copies, for example with `{convert}`, or {stopped}. If such a copy is "
            f"enough, as it is for uploads or for a dump that a hook writes, {live}."
        )
    return " ".join(steps)
