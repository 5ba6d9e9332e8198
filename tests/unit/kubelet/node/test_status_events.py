"""The Events for changes of a Node's status."""

from cluster.kubelet.node.status import conditions, status_events


def status(error="", pressures=(), boot="first"):
    return {"conditions": conditions((), error, False, pressures, "now", ()), "nodeInfo": {"bootID": boot}}


def reasons(old, new):
    return [reason for _, reason, _ in status_events("n", old, new)]


def test_only_changes_are_reported():
    assert reasons({}, status("down")) == ["NodeHasSufficientMemory", "NodeHasNoDiskPressure", "NodeHasSufficientPID"]
    assert reasons(status("down"), status()) == ["NodeReady"]
    assert reasons(status(), status()) == []
    assert reasons(status(), status("down", ["DiskPressure"])) == ["NodeHasDiskPressure", "NodeNotReady"]
    assert reasons(status(), status(boot="second")) == ["Rebooted"]
