"""Tests --admission-control-config-file on a running server."""

from pathlib import Path

import pytest
import yaml

from tests.integration.apiserver.audit_log import events, flags
from tests.integration.conftest import serving

HEAD = {"kind": "AdmissionConfiguration", "apiVersion": "apiserver.config.k8s.io/v1"}
RATE = {
    "kind": "Configuration",
    "apiVersion": "eventratelimit.admission.k8s.io/v1alpha1",
    "limits": [{"type": "Namespace", "qps": 1, "burst": 2}],
}
SECURITY = {
    "kind": "PodSecurityConfiguration",
    "apiVersion": "pod-security.admission.config.k8s.io/v1",
    "defaults": {"enforce": "baseline"},
}


async def test_event_rate_limit_and_default_pod_security_level_are_applied(etcd_url: str, tmp_path: Path) -> None:
    path = tmp_path / "admission.yaml"
    path.write_text(yaml.safe_dump({**HEAD, "plugins": [{"name": "EventRateLimit", "configuration": RATE}]}))
    replaced = {"name": "EventRateLimit", "configuration": {**RATE, "limits": []}}
    defaults = {**HEAD, "plugins": [replaced, {"name": "PodSecurity", "configuration": SECURITY}]}
    (tmp_path / "defaults.yaml").write_text(yaml.safe_dump(defaults))
    server_flags = [
        "--enable-admission-plugins=EventRateLimit",
        f"--admission-control-config-file={path}",
        f"--default-admission-control-config-file={tmp_path / 'defaults.yaml'}",
        *flags(tmp_path, "kind: Policy\napiVersion: audit.k8s.io/v1\nrules: [{level: Metadata}]\n"),
    ]
    async with serving(etcd_url, tmp_path, *server_flags) as api:
        core = await api.namespace("limited")
        event = {
            "kind": "Event", "apiVersion": "v1", "metadata": {"generateName": "e-"}, "reason": "R",
            "involvedObject": {"kind": "Pod", "namespace": "limited", "name": "p"},
        }  # fmt: skip
        statuses = [await api.call("POST", f"{core}/events", event) for _ in range(6)]
        assert statuses[0][0] == 201
        rejected = next(response for status, response in statuses if status == 429)
        assert rejected["message"] == "limit reached on type Namespace for key limited"
        spec = {"hostNetwork": True, "containers": [{"name": "a", "image": "b"}]}
        pod = {"kind": "Pod", "apiVersion": "v1", "metadata": {"name": "p"}, "spec": spec}
        status, response = await api.call("POST", f"{core}/pods", pod)
        assert status == 403
        assert 'violates PodSecurity "baseline:latest"' in response["message"]
        *_, written = events(tmp_path, requestURI=f"{core}/pods")
        assert written["annotations"]["pod-security.kubernetes.io/enforce-policy"] == "baseline:latest"


async def test_server_does_not_start_with_invalid_admission_configuration(etcd_url: str, tmp_path: Path) -> None:
    path = tmp_path / "admission.yaml"
    path.write_text(
        yaml.safe_dump({**HEAD, "plugins": [{"name": "EventRateLimit", "configuration": {**RATE, "limits": []}}]})
    )
    server_flags = ["--enable-admission-plugins=EventRateLimit", f"--admission-control-config-file={path}"]
    with pytest.raises(ValueError, match="limits: Invalid value"):
        async with serving(etcd_url, tmp_path, *server_flags):
            raise AssertionError("it started")
