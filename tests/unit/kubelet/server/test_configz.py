"""The output of /configz can be loaded as a configuration with the same settings."""

import orjson
import pytest

from cluster.kubelet.configuration import KubeletSettings, SettingsError, from_configuration, load_configuration
from cluster.kubelet.server.configz import configz

UNUSUAL = {
    "maxPods": 7,
    "syncFrequency": "1m30s",
    "containerLogMaxSize": "1500Ki",
    "clusterDNS": ["192.0.2.10"],
    "enableSystemLogHandler": False,
    "authentication": {"anonymous": {"enabled": True}, "x509": {"clientCAFile": "/ca.crt"}},
    "allowedUnsafeSysctls": ["net.core.*"],
    "registerWithTaints": [{"key": "a", "effect": "NoSchedule"}],
    "shutdownGracePeriod": "30s",
    "shutdownGracePeriodCriticalPods": "10s",
    "evictionHard": {"memory.available": "1Gi", "imagefs.available": "5%"},
    "evictionSoft": {"memory.available": "2Gi"},
    "evictionSoftGracePeriod": {"memory.available": "1m30s"},
    "cpuManagerPolicy": "static",
    "cpuManagerPolicyOptions": {"full-pcpus-only": "true"},
    "reservedSystemCPUs": "0-1",
    "reservedMemory": [{"numaNode": 0, "limits": {"memory": "1Gi"}}],
}


@pytest.mark.parametrize("document", [{}, UNUSUAL])
def test_configz_round_trips(document) -> None:
    settings = KubeletSettings(node_name="one", **from_configuration(document))
    reported = orjson.loads(orjson.dumps(configz(settings)))["kubeletconfig"]
    assert KubeletSettings(node_name="one", **from_configuration(reported)) == settings
    assert reported["containerLogMaxSize"] == document.get("containerLogMaxSize", "10Mi")


def test_pod_cgroups_cannot_be_turned_off() -> None:
    assert from_configuration({"cgroupsPerQOS": True}) == from_configuration({})
    with pytest.raises(SettingsError, match="cgroupsPerQOS must be true, because"):
        from_configuration({"cgroupsPerQOS": False})


def test_fields_without_effect_are_named_in_a_warning(tmp_path, caplog) -> None:
    file = tmp_path / "config.yaml"
    file.write_bytes(orjson.dumps({**UNUSUAL, "readOnlyPort": 0, "cpuCFSQuota": False, "tracing": {}}))
    assert load_configuration(str(file))["max_pods"] == 7
    assert caplog.messages == ["these fields of the KubeletConfiguration have no effect: cpuCFSQuota, tracing"]
