"""Build requests, and pass them through the admission chain with objects in memory."""

from typing import Any

import pytest

from cluster.api import resources
from cluster.apiserver.admission.chain import AdmissionChain, build_admission
from cluster.apiserver.authorization.authorizer import build_authorizer
from cluster.apiserver.requests import AdmissionRequest, UserInfo
from cluster.machinery.objects import Object, copy_object
from cluster.machinery.status_errors import ApiError
from tests.fakes.object_store import FakeObjects

ADMIN = UserInfo("admin", ("system:masters",))
KUBELET = UserInfo("system:node:n1", ("system:nodes", "system:authenticated"))


def named(kind: str, name: str, namespace: str = "", api_version: str = "v1", **rest: Any) -> Object:
    metadata = {"name": name, **({"namespace": namespace} if namespace else {}), **rest.pop("metadata", {})}
    return {"apiVersion": api_version, "kind": kind, "metadata": metadata, **rest}


def world(*more: Object) -> FakeObjects:
    return FakeObjects(
        named("Namespace", "ns", status={"phase": "Active"}),
        named("Namespace", "going", status={"phase": "Terminating"}),
        named("ServiceAccount", "default", "ns", imagePullSecrets=[{"name": "pull"}]),
        named("Node", "n1", metadata={"labels": {"topology.kubernetes.io/zone": "z1"}}),
        *more,
    )


def chain(objects: FakeObjects, *enabled: str) -> AdmissionChain:
    return build_admission(enabled, (), objects, objects, authorizer=build_authorizer(["Node", "RBAC"], objects))


def pod(**spec: Any) -> Object:
    return named("Pod", "x1", "ns", spec={"containers": [{"name": "c", "image": "i"}], **spec})


def request(
    obj: Object | None,
    operation: str = "CREATE",
    *,
    resource: str = "pods",
    old: Object | None = None,
    user: UserInfo = ADMIN,
    subresource: str = "",
    name: str | None = None,
) -> AdmissionRequest:
    some = (obj or old or {}).get("metadata", {})
    where = some.get("namespace", "")
    known = some.get("name", "") if name is None else name
    return AdmissionRequest(
        operation, resources.named(resource), subresource, where, known, copy_object(obj) if obj else None, old, user
    )


async def admit(objects: FakeObjects, requested: AdmissionRequest, *enabled: str) -> AdmissionRequest:
    admission = chain(objects, *enabled)
    await admission.mutate(requested)
    await admission.validate(requested)
    return requested


async def refused(objects: FakeObjects, requested: AdmissionRequest, *enabled: str) -> str:
    with pytest.raises(ApiError) as caught:
        await admit(objects, requested, *enabled)
    return caught.value.message
