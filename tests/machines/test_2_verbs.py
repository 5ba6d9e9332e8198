"""Less common kubectl commands, used for troubleshooting, with kubectl 1.37 and Debian's 1.32."""

import base64
import json
from collections.abc import Iterator

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from tests.machines.conftest import WEB, Operator, long_run, with_kubectl
from tests.waiting import eventually


@pytest.fixture(scope="module", params=["1.32", pytest.param("1.37", marks=long_run)])
def person(request: pytest.FixtureRequest, cluster: Operator) -> Operator:
    return with_kubectl(request, cluster)


@pytest.fixture(scope="module")
def pod(person: Operator, namespace: str) -> Iterator[str]:
    """A running Pod that logs continuously. Its grace period is short, because a shell as PID 1 ignores SIGTERM."""
    script = "while true; do echo tick; sleep 0.2; done"
    person.kubectl("run", "ticker", f"--image={WEB}", "-n", namespace, "--command", "--", "sh", "-c", script)
    person.kubectl("wait", "--for=condition=Ready", "pod/ticker", "-n", namespace, "--timeout=60s")
    yield "ticker"
    person.kubectl("delete", "pod", "ticker", "-n", namespace, "--grace-period=1", "--wait=false")


def test_wait_succeeds_or_times_out(person: Operator, namespace: str, pod: str) -> None:
    running = "--for=jsonpath={.status.phase}=Running"
    person.kubectl("wait", running, f"pod/{pod}", "-n", namespace, "--timeout=30s")
    late = person.try_kubectl("wait", "--for=condition=Never", f"pod/{pod}", "-n", namespace, "--timeout=1s")
    assert (late.code, "timed out" in late.err) == (1, True)

    person.kubectl("create", "configmap", "leaves", "-n", namespace)
    person.kubectl("delete", "configmap", "leaves", "-n", namespace, "--wait=false")
    person.kubectl("wait", "--for=delete", "configmap/leaves", "-n", namespace, "--timeout=10s")


def test_a_debug_container_joins_a_running_pod(person: Operator, namespace: str, pod: str) -> None:
    person.kubectl("debug", pod, "-n", namespace, f"--image={WEB}", "--target=ticker", "--container=looker",
                   "--profile=baseline", "--attach=false", "--",
                   "sh", "-c", "echo processes: $(ps | grep -c tick)")  # fmt: skip

    def ended() -> bool:
        status = person.get("pod", pod, "-n", namespace)["status"].get("ephemeralContainerStatuses") or [{}]
        return "terminated" in status[0].get("state", {})

    eventually(ended, "the debug container ends")
    reported = person.kubectl("logs", pod, "-c", "looker", "-n", namespace)
    assert int(reported.partition("processes: ")[2].split()[0]) >= 2, "it sees the processes of its target"
    assert "looker" in person.kubectl("describe", "pod", pod, "-n", namespace)


def test_a_copy_of_a_pod_is_debugged(person: Operator, namespace: str, pod: str) -> None:
    person.kubectl("debug", pod, "-n", namespace, "--copy-to=copied", "--container=ticker", "--attach=false",
                   "--profile=baseline", "--", "sh", "-c", "echo copied; sleep 60")  # fmt: skip
    person.kubectl("wait", "--for=condition=Ready", "pod/copied", "-n", namespace, "--timeout=30s")

    logs = ("logs", "copied", "-n", namespace, "-c", "ticker")
    assert eventually(lambda: person.kubectl(*logs), "the shell has written its line") == "copied\n"
    person.kubectl("delete", "pod", "copied", "-n", namespace, "--grace-period=1")


def test_a_node_is_debugged_from_a_pod(person: Operator, namespace: str) -> None:
    node = person.get("pod", "ticker", "-n", namespace)["spec"]["nodeName"]
    person.allow_privileged_pods(namespace)
    person.kubectl("debug", f"node/{node}", "-n", namespace, f"--image={WEB}", "--attach=false", "--profile=sysadmin",
                   "--", "cat", "/host/etc/hostname")  # fmt: skip

    def finished() -> str:
        pods = person.get("pods", "-n", namespace)["items"]
        debuggers = [p for p in pods if p["metadata"]["name"].startswith("node-debugger-")]
        return next((p["metadata"]["name"] for p in debuggers if p["status"]["phase"] == "Succeeded"), "")

    assert person.kubectl("logs", eventually(finished, "the debugger ends"), "-n", namespace).strip() == node


def test_node_serves_its_logs_config_and_running_pods(person: Operator, namespace: str, pod: str) -> None:
    node = person.get("pod", pod, "-n", namespace)["spec"]["nodeName"]

    def page(path: str) -> str:
        return person.kubectl("get", "--raw", f"/api/v1/nodes/{node}/proxy/{path}")

    assert '<a href="pods/">' in page("logs/")
    message = page("logs/?query=kubelet&boot=0&tailLines=1").splitlines()
    assert len(message) == 1
    assert f" {node} " in message[0]
    assert "Started kubelet.service" in page("logs/?query=kubelet&pattern=^Started")
    assert json.loads(page("configz"))["kubeletconfig"]["authorization"] == {"mode": "Webhook"}
    running = [item["metadata"] for item in json.loads(page("runningpods/"))["items"]]
    assert (namespace, pod) in [(metadata["namespace"], metadata["name"]) for metadata in running]


def test_events_are_filtered_by_object_and_type(person: Operator, namespace: str, pod: str) -> None:
    reported = person.kubectl("events", "--for", f"pod/{pod}", "-n", namespace)
    assert {"Scheduled", "Started"} <= {line.split()[2] for line in reported.splitlines()[1:]}
    assert "Warning" not in person.kubectl("events", "--types=Normal", "-n", namespace)


def test_logs_are_tailed_and_selected_by_label(person: Operator, namespace: str, pod: str) -> None:
    assert person.kubectl("logs", pod, "--tail=3", "-n", namespace) == "tick\n" * 3
    stamped = person.kubectl("logs", "-l", "run=ticker", "--since=10s", "--timestamps", "--prefix", "--tail=2",
                             "-n", namespace)  # fmt: skip
    assert [line.split()[0] for line in stamped.splitlines()] == [f"[pod/{pod}/ticker]"] * 2


def test_a_token_is_bound_to_its_pod(person: Operator, namespace: str, pod: str) -> None:
    token = person.kubectl("create", "token", "default", "--duration=10m", "--audience=elsewhere",
                           "--bound-object-kind=Pod", f"--bound-object-name={pod}", "-n", namespace)  # fmt: skip
    claims = json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))

    assert claims["aud"] == ["elsewhere"]
    assert claims["exp"] - claims["iat"] == 600
    assert claims["kubernetes.io"]["pod"]["name"] == pod


def test_a_certificate_is_approved_and_another_denied(person: Operator, namespace: str) -> None:
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "visitor")])
    requested = x509.CertificateSigningRequestBuilder().subject_name(name).sign(key, hashes.SHA256())
    pem = base64.b64encode(requested.public_bytes(serialization.Encoding.PEM)).decode()
    for verb in ("approve", "deny"):
        spec = {"request": pem, "signerName": "kubernetes.io/kube-apiserver-client", "usages": ["client auth"]}
        body = {"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
                "metadata": {"name": f"{namespace}-{verb}"}, "spec": spec}  # fmt: skip
        person.kubectl("create", "-f", "-", stdin=json.dumps(body))
        person.kubectl("certificate", verb, f"{namespace}-{verb}")

    def issued() -> str:
        return str(person.get("csr", f"{namespace}-approve")["status"].get("certificate", ""))

    certificate = x509.load_pem_x509_certificate(base64.b64decode(eventually(issued, "the certificate")))
    assert certificate.subject == name
    assert certificate.public_key() == key.public_key()
    assert "Denied" in person.kubectl("get", "csr", f"{namespace}-deny")
    person.kubectl("delete", "csr", f"{namespace}-approve", f"{namespace}-deny")


def test_a_node_is_tainted_and_labelled(person: Operator) -> None:
    node = person.get("nodes", "-l", "!node-role.kubernetes.io/control-plane")["items"][0]["metadata"]["name"]
    person.kubectl("taint", "node", node, "look=here:PreferNoSchedule")
    person.kubectl("label", "node", node, "look=here")
    assert node in person.kubectl("get", "nodes", "-l", "look=here", "-o", "name")

    person.kubectl("taint", "node", node, "look-")
    person.kubectl("label", "node", node, "look-")
    assert person.get("node", node)["spec"].get("taints", []) == []
