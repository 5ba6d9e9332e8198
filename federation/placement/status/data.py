"""Describes where an application's data is and how old its backup is, for Events and `federate status`. Pure."""

import datetime as dt

from cluster.machinery.objects import Object
from cluster.machinery.timestamps import parse_time


def data_summary(placement: Object, now: dt.datetime) -> Object:
    """Summarize the Placement of a BackupSchedule that has `spec.data`."""
    data, template = placement["spec"]["data"], placement["spec"]["template"]
    status = _report(placement, data.get("cluster")).get("status") or {}
    backup = status.get("lastBackup") if status.get("origin") == data.get("origin") else None
    time = (backup or {}).get("time") or data.get("restored", {}).get("backupTime")
    return {
        "namespace": template["namespace"],
        "name": template["name"],
        "cluster": data.get("cluster", ""),
        "backupAgeSeconds": max(0, int((now - parse_time(time)).total_seconds())) if time else None,
        "message": "; ".join(filter(None, (restored_message(data), data_warning(placement)))),
    }


def restored_message(data: Object) -> str:
    if not (restored := data.get("restored")):
        return ""
    saved = f", and the replaced files are in backup {restored['previousData']}" if "previousData" in restored else ""
    return (
        f"failed over from {restored['previousCluster']} with backup {restored['backup']}, "
        f"which was {restored['ageSeconds']}s old{saved}"
    )


def data_warning(placement: Object) -> str:
    data = placement["spec"]["data"]
    if restore := data.get("restore"):
        detail = data.get("message") or _report(placement, restore["cluster"]).get("message") or "not started"
        parts = [f"restoring in {restore['cluster']}: {detail}"]
    else:
        conditions = (_report(placement, data.get("cluster")).get("status") or {}).get("conditions") or ()
        parts = [data.get("message"), *(entry.get("message") for entry in conditions if entry.get("status") == "False")]
    return "; ".join(filter(None, (*parts, data.get("rejected"))))


def _report(placement: Object, cluster: str | None) -> Object:
    entries = (placement.get("status") or {}).get("clusters") or ()
    return next((entry for entry in entries if entry["name"] == cluster), {})
