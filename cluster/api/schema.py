"""
The shapes of all served kinds: built-in ones from the generated file, and custom ones as CRDs are added.

Used for strict validation, canonicalization, strategic merge and server-side apply. The generated file is read on first
use (2 ms), and each kind's fields are compiled on first access.
"""

import functools
import threading
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Protocol

import orjson

from cluster.api import versions
from cluster.machinery import typed
from cluster.machinery.field_errors import quoted
from cluster.machinery.given_empty import GivenEmpty
from cluster.machinery.json_document import go_kind
from cluster.machinery.objects import Object
from cluster.machinery.shapes import ANY, Shape
from cluster.machinery.status_errors import ApiError, BadRequest, invalid

_GENERATED = Path(__file__).parent / "generated"
_OBJECT_META = "meta.v1.ObjectMeta"
_SCHEME = "pkg/api/legacyscheme/scheme.go:30"
_POLICIES = (
    "ValidatingAdmissionPolicy ValidatingAdmissionPolicyBinding MutatingAdmissionPolicy MutatingAdmissionPolicyBinding"
)
_ROLES = "Role RoleBinding ClusterRole ClusterRoleBinding"
_FLOWS = "FlowSchema PriorityLevelConfiguration"
_DEVICES = "DeviceClass ResourceClaim ResourceClaimTemplate ResourceSlice"
_RETIRED = {
    "admissionregistration.k8s.io/v1alpha1": _POLICIES,
    "admissionregistration.k8s.io/v1beta1": f"ValidatingWebhookConfiguration MutatingWebhookConfiguration {_POLICIES}",
    "apps/v1beta1": "Deployment StatefulSet ControllerRevision",
    "apps/v1beta2": "Deployment StatefulSet DaemonSet ReplicaSet ControllerRevision",
    "authentication.k8s.io/v1beta1": "SelfSubjectReview TokenReview",
    "authorization.k8s.io/v1beta1": (
        "SelfSubjectRulesReview SelfSubjectAccessReview SubjectAccessReview LocalSubjectAccessReview"
    ),
    "batch/v1beta1": "CronJob",
    "certificates.k8s.io/v1beta1": "CertificateSigningRequest",
    "coordination.k8s.io/v1beta1": "Lease",
    "discovery.k8s.io/v1beta1": "EndpointSlice",
    "events.k8s.io/v1beta1": "Event",
    "extensions/v1beta1": "Deployment DaemonSet Ingress ReplicaSet NetworkPolicy",
    "flowcontrol.apiserver.k8s.io/v1beta1": _FLOWS,
    "flowcontrol.apiserver.k8s.io/v1beta2": _FLOWS,
    "flowcontrol.apiserver.k8s.io/v1beta3": _FLOWS,
    "networking.k8s.io/v1beta1": "Ingress IngressClass IPAddress ServiceCIDR",
    "node.k8s.io/v1alpha1": "RuntimeClass",
    "node.k8s.io/v1beta1": "RuntimeClass",
    "policy/v1beta1": "PodDisruptionBudget Eviction",
    "rbac.authorization.k8s.io/v1alpha1": _ROLES,
    "rbac.authorization.k8s.io/v1beta1": _ROLES,
    "resource.k8s.io/v1beta1": _DEVICES,
    "resource.k8s.io/v1beta2": _DEVICES,
    "scheduling.k8s.io/v1beta1": "PriorityClass",
    "storage.k8s.io/v1alpha1": "VolumeAttachment CSIStorageCapacity VolumeAttributesClass",
    "storage.k8s.io/v1beta1": (
        "StorageClass VolumeAttachment CSIDriver CSINode CSIStorageCapacity VolumeAttributesClass"
    ),
}
"""Removed API versions that old manifests still use, with the kinds that upstream registers in each."""
"""`_SCHEME` is the source location of upstream's type registry, which its error messages include."""


def generated_file(name: str, version: str) -> Path:
    """Return the path of a Kubernetes version's `shapes` or `openapi`."""
    return _GENERATED / f"{name}-{version}.json"


class TypeMeta(Protocol):
    """A `cluster.api.resources.Resource`, or the kind of a subresource such as Scale or Eviction."""

    @property
    def api_version(self) -> str: ...

    @property
    def kind(self) -> str: ...


class Undecodable(BadRequest):
    """
    The body does not match its kind.

    `decoding` is Go's message alone, which patches wrap differently. `converting` is the message for strategic merge
    patches.
    """

    def __init__(self, kind: str, version: str, expected: str, cause: str, converting: str = "") -> None:
        super().__init__(f'{kind} in version "{version}" cannot be handled as a {expected}: {cause}')
        self.decoding = cause
        self.converting = converting or cause


class Schemas:
    """The registry of shapes. CRD shapes are added and removed at run time; reads need no lock."""

    def __init__(self, version: str) -> None:
        path = generated_file("shapes", version)
        try:
            content = orjson.loads(path.read_bytes())
        except FileNotFoundError:
            raise RuntimeError(f"{path} does not exist; generate it with: python -m cluster.api.build_schema") from None
        self._types: Mapping[str, Mapping[str, Any]] = content["types"]
        self._kinds: Mapping[str, str] = content["kinds"]
        self._shapes: dict[str, Shape] = {}
        self._built_in: dict[tuple[str, str], Shape] = {}
        self._custom: dict[tuple[str, str], Shape] = {}
        self._lock = threading.Lock()

    def type_shape(self, name: str) -> Shape:
        """The shape of a type by its short name, `core.v1.PodSpec`. Raises KeyError."""
        shape = self._shapes.get(name)
        if shape is None:
            shape = self._shapes[name] = Shape(self._types[name], self.type_shape)
        return shape

    def type_schema(self, name: str) -> Mapping[str, Any]:
        """The schema of a type, its parts under `$ref` by name. Raises KeyError."""
        return self._types[name]

    def type_name(self, api_version: str, kind: str) -> str | None:
        """The type of a built-in kind: `apps/v1`, `Deployment` -> `apps.v1.Deployment`."""
        return self._kinds.get(f"{api_version}/{kind}")

    def is_known(self, api_version: str, kind: str) -> bool:
        return (api_version, kind) in self._custom or f"{api_version}/{kind}" in self._kinds

    def shape(self, api_version: str, kind: str) -> Shape:
        """Return a kind's shape, or ANY for an unknown kind, so that its objects pass unchanged."""
        return self._find_shape(api_version, kind) or ANY

    def _find_shape(self, api_version: str, kind: str) -> Shape | None:
        shape = self._custom.get((api_version, kind)) or self._built_in.get((api_version, kind))
        if shape is None:
            name = self._kinds.get(f"{api_version}/{kind}")
            if name is not None:
                shape = self._built_in[api_version, kind] = self.type_shape(name)
        return shape

    def add_custom(self, api_version: str, kind: str, schema: Mapping[str, Any]) -> Shape:
        """Register a CRD version. `schema` is its openAPIV3Schema."""
        properties = {
            **(schema.get("properties") or {}),
            "apiVersion": {"type": "string"},
            "kind": {"type": "string"},
            "metadata": {"$ref": _OBJECT_META},
        }
        shape = Shape({**schema, "type": "object", "properties": properties, "x-lenient": True}, self.type_shape)
        with self._lock:
            self._custom = {**self._custom, (api_version, kind): shape}
        return shape

    def remove_custom(self, api_version: str, kind: str) -> None:
        with self._lock:
            self._custom = {key: shape for key, shape in self._custom.items() if key != (api_version, kind)}

    def normalize(self, expected: TypeMeta, obj: Object, empty: list[GivenEmpty] | None = None) -> list[str]:
        """
        Convert a decoded body to its kind's canonical form, in place.

        Unknown fields are dropped and returned as strict decoding errors. A missing apiVersion or kind is filled in. If
        `empty` is given, it is filled with the lists and maps that the client sent as empty. Raises Undecodable for a
        value of the wrong type or an unexpected kind.
        """
        version, kind = self._type_meta(expected, obj)
        short_version = version.rpartition("/")[2]
        shape = self._find_shape(version, kind)
        if shape is None:
            if (version, kind) == (expected.api_version, expected.kind):
                return []
            if (expected.api_version, expected.kind) in self._custom:
                raise _wrong_custom_kind_error(version, kind, expected, obj)
            if kind in _RETIRED.get(version, "").split():
                raise _wrong_version_error(version, expected)
            if (version, kind) == ("v1", "List"):
                raise _wrong_kind_error(short_version, kind, expected)
            shown = version.rpartition("/")[0] + "/" + short_version if "/" in version else version
            cause = f'no kind "{kind}" is registered for version "{shown}" in scheme "{_SCHEME}"'
            raise Undecodable(kind, short_version, expected.kind, cause)
        try:
            errors = typed.normalize(shape, obj, empty)
        except typed.TypeMismatchError as error:
            raise Undecodable(kind, short_version, expected.kind, str(error), error.converting) from None
        if version != expected.api_version:
            raise _wrong_version_error(version, expected)
        if kind != expected.kind:
            raise _wrong_kind_error(short_version, kind, expected)
        return sorted(errors, key=_as_pruned) if shape.lenient else errors

    def _type_meta(self, expected: TypeMeta, obj: Object) -> tuple[str, str]:
        values = []
        for name, default in (("apiVersion", expected.api_version), ("kind", expected.kind)):
            value = obj.get(name)
            if value is None or value == "":
                value = obj[name] = default
            if not isinstance(value, str):
                raise BadRequest(
                    f"the object provided is unrecognized (must be of type {expected.kind}): couldn't get "
                    f"version/kind; json parse error: json: cannot unmarshal {go_kind(value)} into Go struct field "
                    f".{name} of type string"
                )
            values.append(value)
        return values[0], values[1]


def _as_pruned(error: str) -> tuple[int, str]:
    """Sort key for custom resources: metadata errors in input order, then fields by name, then embedded metadata."""
    if error.startswith('unknown field "metadata.'):
        return 0, ""
    return (2, "") if ".metadata." in error else (1, error)


def _wrong_kind_error(version: str, kind: str, expected: TypeMeta) -> Undecodable:
    group = (expected.api_version.rpartition("/")[0] or "core").partition(".")[0]
    cause = f"converting ({version}.{kind}) to ({group}.{expected.kind}): unknown conversion"
    return Undecodable(kind, version, expected.kind, cause)


def _wrong_version_error(version: str, expected: TypeMeta) -> BadRequest:
    return BadRequest(
        f"the API version in the data ({version}) does not match the expected API version ({expected.api_version})"
    )


def _wrong_custom_kind_error(version: str, kind: str, expected: TypeMeta, obj: Object) -> ApiError:
    if version != expected.api_version:
        return _wrong_version_error(version, expected)
    metadata = obj.get("metadata")
    name = metadata.get("name") if isinstance(metadata, dict) else ""
    causes = [("FieldValueInvalid", f"Invalid value: {quoted(kind)}: must be {expected.kind}", "kind")]
    return invalid(version.partition("/")[0], kind, name if isinstance(name, str) else "", causes)


def schemas(version: str = "") -> Schemas:
    """Return the process-wide registry of a Kubernetes version, by default the served one."""
    return _schemas_of(version or versions.served())


@functools.cache
def _schemas_of(version: str) -> Schemas:
    return Schemas(version)
