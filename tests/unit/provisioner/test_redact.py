"""Secrets are redacted from support bundles."""

import json

import pytest

from provisioner.diagnosis.redact import MARK, redacted, without_user_values

BODY = "MHcCAQEEIAbcdefghijklmnopqrstuvwxyz0123456789\nAAAA=="
KEY = f"-----BEGIN EC PRIVATE KEY-----\n{BODY}\n-----END EC PRIVATE KEY-----"


@pytest.mark.parametrize(
    ("text", "secret"),
    [
        (f"before {KEY} after", "MHcCAQEE"),
        (KEY[: len(KEY) // 2], "MHcCAQEE"),
        ("token eyJhbGciOiJSUzI1NiIsImtpZCI6.eyJpc3MiOiJrdWJlcm5ldGVz.c2lnbmF0dXJlc2ln end", "eyJpc3M"),
        ("Authorization: Bearer abcdefgh12345678", "abcdefgh12345678"),
        ("authorization: Basic dXNlcjpwYXNzd29yZA==", "dXNlcjpw"),
        ('{"password": "hunter2hunter2"}', "hunter2"),
        ("PASSWORD=hunter2hunter2", "hunter2"),
        ("client-key-data: LS0tLS1CRUdJTg==", "LS0tLS1C"),
        ("kubeadm join --token abcdef.0123456789abcdef", "0123456789abcdef"),
        ("api_key=AKIAIOSFODNN7EXAMPLE", "AKIAIOSF"),
        ("AWS_SECRET_ACCESS_KEY=wJalrXUtnFEMI/K7MDENG", "wJalrXUt"),
        ("PUT http://192.0.2.9/b/lease?X-Amz-Expires=604800&X-Amz-Signature=3f1c9c3e1c1e", "3f1c9c3e"),
        ("secret: c3VwZXJzZWNyZXQ=", "c3VwZXJz"),
        ('url="http://writer:hunter2@192.0.2.9:8086/write?db=a" err=refused', "hunter2"),
        ("Post http://192.0.2.9:8086/write?db=a&u=writer&p=hunter2: refused", "hunter2"),
        ("the canary is in here: s3cr3t-canary-value!", "s3cr3t-canary-value"),
    ],
)
def test_text_that_resembles_a_secret_is_redacted(text: str, secret: str) -> None:
    assert secret in text
    assert secret not in redacted(text, ["s3cr3t-canary-value"])
    assert MARK in redacted(text, ["s3cr3t-canary-value"])


@pytest.mark.parametrize(
    "text",
    [
        "E0101 reflector.go: failed to list *v1.Secret: secrets is forbidden",
        "--service-account-signing-key-file=/etc/kubernetes/pki/sa.key --token-auth-file=/etc/kubernetes/tokens",
        "mounted volume from secret default/web-tls",
        "node dev-1 is Ready",
        "GET https://192.0.2.9:6443/api/v1/pods?labelSelector=a and http://[2001:db8::1]:80/ by admin@example.com",
        "uid 3f1c9c3e-1c1e-4d55-8f5b-0d8f1e0c7d11 revision 1234567",
    ],
)
def test_text_that_only_mentions_secrets_is_kept(text: str) -> None:
    assert redacted(text) == text


def test_a_pod_loses_the_fields_that_can_have_passwords() -> None:
    container = {"image": "redis", "env": [{"name": "A", "value": "canary"}], "args": ["--requirepass", "canary"]}
    container["livenessProbe"] = {"exec": {"command": ["redis-cli", "-a", "canary"]}}
    container["readinessProbe"] = {"httpGet": {"httpHeaders": [{"name": "A", "value": "canary"}]}}
    spec = {field: [container] for field in ("containers", "initContainers", "ephemeralContainers")}
    annotations = {
        "kubectl.kubernetes.io/last-applied-configuration": json.dumps(spec),
        "pre.hook.backup.velero.io/command": '["mysql", "-pcanary"]',
        "kubernetes.io/config.source": "api",
    }
    pod = without_user_values({"metadata": {"annotations": annotations}, "spec": spec})
    assert "canary" not in json.dumps(pod)
    assert pod["spec"]["initContainers"][0]["image"] == "redis"
    assert pod["metadata"]["annotations"]["kubernetes.io/config.source"] == "api"
