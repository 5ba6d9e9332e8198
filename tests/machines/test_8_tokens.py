"""
ServiceAccount tokens and the security settings on real hosts.

The cluster starts with an ECDSA key, as earlier releases made. In order, the tests change its issuer and its key.
"""

import json

import jwt
import pytest

from cluster.pki.service_account_key import make_service_account_key
from provisioner.state import ClusterHome
from tests.long_runs import long_run
from tests.machines.conftest import WEB
from tests.machines.sites import plain_site

pytestmark = [long_run, pytest.mark.timeout(1800)]

DEFAULT, FIRST, SECOND = "https://kubernetes.default.svc.cluster.local", "https://first.test", "https://second.test/id"
ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"


@pytest.fixture(scope="module")
def site(operator, tmp_path_factory):
    with plain_site(operator, "tokens", 2, tmp_path_factory.mktemp("tokens")) as created:
        pki = ClusterHome(operator.home, created.name).pki
        pki.mkdir(parents=True)
        for name, content in zip(("sa.key", "sa.pub"), make_service_account_key(temporary=True), strict=True):
            (pki / name).write_bytes(content)
        created.provision({"hosts": [{}, {}]})
        yield created


def running_pod(site, **spec):
    pod = site.create_pod(WEB, **spec)
    assert site.outcome(pod) == "Running"
    return pod


@pytest.fixture(scope="module")
def oldest(site):
    return running_pod(site)


def token_in(site, pod):
    """Return the algorithm and the issuer of a Pod's token, after the Pod has used it."""
    request = f'curl -sf --cacert {ACCOUNT}/ca.crt -H "Authorization: Bearer $(cat {ACCOUNT}/token)" -o /dev/null'
    script = f"{request} https://$KUBERNETES_SERVICE_HOST/api && cat {ACCOUNT}/token"
    token = site.kubectl("exec", pod, "--", "sh", "-c", script)
    return jwt.get_unverified_header(token)["alg"], jwt.decode(token, options={"verify_signature": False})["iss"]


def test_node_gets_tokens_only_for_the_audiences_of_its_pod(site, oldest):
    source = {"serviceAccountToken": {"audience": "vault", "path": "token"}}
    pod = running_pod(site, volumes=[{"name": "token", "projected": {"sources": [source]}}])

    def request_as_node(name):
        bound = {"apiVersion": "v1", "kind": "Pod", "name": name, "uid": site.get("pod", name)["metadata"]["uid"]}
        body = json.dumps({"spec": {"audiences": ["vault"], "boundObjectRef": bound}})
        path = "/api/v1/namespaces/default/serviceaccounts/default/token"
        return site.try_kubectl("--as=system:node:n1", "create", f"--raw={path}", "-f", "-", stdin=body)

    assert request_as_node(pod).code == 0
    assert 'audience "vault" not found in pod spec volume' in request_as_node(oldest).err


def test_full_config_map_is_stored(site):
    full = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "full"}, "data": {"k": '"' * (1 << 20)}}

    site.kubectl("create", "-f", "-", stdin=json.dumps(full))

    assert site.get("configmap", "full")["data"] == full["data"]


def test_tokens_stay_valid_when_the_issuer_changes(site, oldest):
    site.provision({"hosts": [{}, {}], "control_plane": {"service_accounts": {"issuer": FIRST}}})
    middle = running_pod(site)
    plane = {
        "service_accounts": {"issuer": SECOND, "audiences": ["api"]},
        "admission": {"enable": ["AlwaysPullImages"]},
    }
    kubelet = {"imagePullCredentialsVerificationPolicy": "AlwaysVerify"}
    inventory = {"hosts": [{}, {}], "control_plane": plane, "kubelet": kubelet}

    site.provision(inventory)

    tokens = [token_in(site, pod) for pod in (oldest, middle, running_pod(site))]
    assert tokens == [("ES256", DEFAULT), ("ES256", FIRST), ("ES256", SECOND)]
    document = json.loads(site.kubectl("get", "--raw=/.well-known/openid-configuration"))
    assert (document["issuer"], document["jwks_uri"]) == (SECOND, f"{SECOND}/openid/v1/jwks")
    assert "Nothing to do" in site.provision(inventory)
    assert (verified := site.operator.provision("verify", site.name)).code == 0, verified.out + verified.err


def test_rotation_changes_the_key_to_rsa(site):
    before = site.kubectl("create", "token", "default", "--audience=vault", "--audience=api").strip()

    rotated = site.operator.provision("certs", "rotate-ca", site.name, timeout=1500)

    assert rotated.code == 0, rotated.out + rotated.err
    assert token_in(site, running_pod(site)) == ("RS256", SECOND)
    assert site.user_of(before)["username"] == "system:serviceaccount:default:default"
    keys = jwt.PyJWKSet.from_json(site.kubectl("get", "--raw=/openid/v1/jwks"))
    for token in (before, site.kubectl("create", "token", "default", "--audience=vault").strip()):
        assert jwt.decode(token, keys[jwt.get_unverified_header(token)["kid"]], audience="vault", issuer=SECOND)
