"""Objects that are easily changed on their way to another cluster, and the check that they have arrived unchanged."""

import yaml

from cluster.api.resources import by_kind
from cluster.client.rest import ApiClient
from cluster.data.kinds import title_of
from cluster.machinery.objects import Object, copy_object, name_of

OBJECTS: list[Object] = yaml.safe_load("""
- apiVersion: v1
  kind: Secret
  metadata: {name: registry}
  type: kubernetes.io/dockerconfigjson
  data: {.dockerconfigjson: e30=}
- apiVersion: v1
  kind: ServiceAccount
  metadata: {name: default, annotations: {cloud.test/role: shop}}
  imagePullSecrets: [{name: registry}]
  automountServiceAccountToken: false
- {apiVersion: v1, kind: ServiceAccount, metadata: {name: robot}, imagePullSecrets: [{name: registry}]}
- {apiVersion: v1, kind: ConfigMap, metadata: {name: fixed}, immutable: true, data: {a: b}}
- apiVersion: v1
  kind: Service
  metadata: {name: fixed}
  spec: {type: NodePort, clusterIP: 10.96.0.77, ipFamilies: [IPv4], ports: [{port: 80, nodePort: 30077}]}
- apiVersion: v1
  kind: Service
  metadata: {name: headless}
  spec: {clusterIP: None, selector: {app: none}, ports: [{port: 80}]}
- apiVersion: batch/v1
  kind: Job
  metadata: {name: later}
  spec: {suspend: true, template: {spec: {restartPolicy: Never, containers: [{name: main, image: job}]}}}
- apiVersion: networking.k8s.io/v1
  kind: NetworkPolicy
  metadata: {name: closed}
  spec: {podSelector: {matchLabels: {app: none}}, policyTypes: [Ingress]}
""")
_OWN_PREFIXES = ("federation.hanse.io/", "batch.kubernetes.io/controller-uid", "controller-uid")


async def apply(client: ApiClient, namespace: str, obj: Object) -> Object:
    """Apply an object as Helm does, which fails on a conflict with another field manager."""
    options = {"namespace": namespace, "patch_type": "apply", "field_manager": "helm"}
    return await client.patch(by_kind(obj["apiVersion"], obj["kind"]), name_of(obj), obj, **options)


def upgraded(obj: Object) -> Object:
    """Return the object of a chart's next version."""
    obj = copy_object(obj)
    obj["metadata"]["labels"] = {"version": "2"}
    if obj["kind"] == "ServiceAccount":
        obj["imagePullSecrets"].append({"name": "mirror"})
    return obj


def _comparable(value: object) -> object:
    """Leave out the UID of a Job and the federation's marks. It does not ask the table that it is to check."""
    if not isinstance(value, dict):
        return value
    kept = {key: _comparable(part) for key, part in value.items() if not key.startswith(_OWN_PREFIXES)}
    return {key: part for key, part in kept.items() if part != {}}


async def contents(client: ApiClient, namespace: str) -> dict[str, object]:
    found = {}
    for obj in OBJECTS:
        live = await client.get(by_kind(obj["apiVersion"], obj["kind"]), name_of(obj), namespace=namespace)
        metadata = {field: live["metadata"].get(field) or {} for field in ("labels", "annotations")}
        found[title_of(obj)] = _comparable({**live, "metadata": metadata, "status": {}})
    return found
