"""A node gets tokens only for the audiences that its Pods need or that RBAC grants."""

import pytest

from cluster.apiserver.admission.chain import build_admission
from cluster.apiserver.authorization.authorizer import build_authorizer
from cluster.apiserver.flags import feature_gates
from cluster.machinery.status_errors import Forbidden
from tests.unit.apiserver.admission.chain_requests import KUBELET, named, pod, request, world

RBAC = "rbac.authorization.k8s.io/v1"
STORAGE = (
    named("CSIDriver", "d.test", "", "storage.k8s.io/v1", spec={"tokenRequests": [{"audience": "vault"}]}),
    named("PersistentVolume", "pv", spec={"csi": {"driver": "d.test"}}),
    named("PersistentVolumeClaim", "x1-v", "ns", spec={"volumeName": "pv"}),
)


async def request_token(audiences, *more, volume=None, gates=""):
    objects = world(pod(nodeName="n1", volumes=[{"name": "v", **(volume or {"emptyDir": {}})}]), *STORAGE, *more)
    bound = {"apiVersion": "v1", "kind": "Pod", "name": "x1", "uid": "uid-x1"}
    body = named("TokenRequest", "default", "ns", spec={"audiences": audiences, "boundObjectRef": bound})
    authorizer = build_authorizer(["Node", "RBAC"], objects)
    admission = build_admission(
        ["NodeRestriction"], (), objects, objects, authorizer=authorizer, gates=feature_gates.parse([gates])
    )
    await admission.mutate(request(body, resource="serviceaccounts", subresource="token", user=KUBELET))


def grant(**rule):
    rules = [{"verbs": ["request-serviceaccounts-token-audience"], "apiGroups": [""], **rule}]
    binding = {"roleRef": {"kind": "ClusterRole", "name": "r"}, "subjects": [{"kind": "Group", "name": "system:nodes"}]}
    return named("ClusterRole", "r", "", RBAC, rules=rules), named("ClusterRoleBinding", "r", "", RBAC, **binding)


@pytest.mark.parametrize(
    ("volume", "audiences"),
    [
        ({"projected": {"sources": [{"serviceAccountToken": {"path": "token"}}]}}, []),
        ({"projected": {"sources": [{"configMap": {}}, {"serviceAccountToken": {"audience": "vault"}}]}}, ["vault"]),
        ({"csi": {"driver": "d.test"}}, ["vault"]),
        ({"persistentVolumeClaim": {"claimName": "x1-v"}}, ["vault"]),
        ({"ephemeral": {"volumeClaimTemplate": {}}}, ["vault"]),
    ],
)
async def test_only_the_audiences_of_the_volumes_are_allowed(volume, audiences):
    await request_token(audiences, volume=volume)
    with pytest.raises(Forbidden, match='audience "other" not found in pod spec volume, system:node:n1 is not auth'):
        await request_token(["other"], volume=volume)
    with pytest.raises(Forbidden, match="node may only request 0 or 1 audiences"):
        await request_token(["vault", "vault"], volume=volume)


@pytest.mark.parametrize("audience", ["registry", "https://sts.test/pool/a"])
async def test_rbac_grants_an_audience_such_as_that_of_a_credential_provider(audience):
    await request_token([audience], *grant(resources=[audience], resourceNames=["default"]))
    await request_token([audience], *grant(resources=["*"]))
    for rule in ({"resources": ["other"]}, {"resources": [audience], "resourceNames": ["builder"]}):
        with pytest.raises(Forbidden):
            await request_token([audience], *grant(**rule))


@pytest.mark.parametrize("audiences", [[], ["pods"], ["services"], ["vault"]])
async def test_restriction_can_be_turned_off(audiences):
    with pytest.raises(Forbidden):
        await request_token(audiences, volume={"persistentVolumeClaim": {"claimName": "missing"}})
    await request_token(audiences, gates="ServiceAccountNodeAudienceRestriction=false")


def test_feature_gates_flag(capsys):
    gates = feature_gates.parse(["ConstrainedImpersonation=true,Other=true", "ConstrainedImpersonation=False"])
    assert gates == feature_gates.FeatureGates(constrained_impersonation=False)
    assert capsys.readouterr().err == "flag --feature-gates=Other has no effect here\n"
    with pytest.raises(ValueError, match="neither NAME=true nor NAME=false"):
        feature_gates.parse(["ConstrainedImpersonation"])
