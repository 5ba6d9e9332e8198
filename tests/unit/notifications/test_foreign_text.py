"""A notification has the cause of a failure, and not the output of its container."""

from cluster.data.applications.inventory import why_not_ready
from cluster.data.backups.isolation.readiness import _troubles
from cluster.notifications.foreign_text import without_logs


def waiting(reason):
    state = {"state": {"waiting": {"reason": reason}}, "lastState": {"terminated": {"message": "a\npassword"}}}
    spec = {"nodeName": "node", "containers": [{"name": "db", "image": "db:1"}]}
    return {"metadata": {"name": "db"}, "spec": spec, "status": {"containerStatuses": [{"name": "db", **state}]}}


def test_the_output_of_a_drills_container_is_left_out():
    for reason in ("CrashLoopBackOff", "ImagePullBackOff"):
        [(_, message)] = _troubles(waiting(reason))
        assert reason in without_logs(message)
        assert "password" not in without_logs(message)


def test_the_output_of_probes_and_hooks_is_left_out():
    for message in (
        "Readiness probe failed: password",
        'Exec lifecycle hook ([a]) failed, message: "password"',
        "the pre hook of Pod db failed with exit code 1: password",
    ):
        assert "password" not in without_logs(message)


def test_a_message_without_output_is_complete():
    message = f"Pod db {why_not_ready(waiting('CrashLoopBackOff'))}."

    assert without_logs(message) == message
