"""
Validation of volumes: exactly one source each, with its required fields.

PersistentVolumes use the same sources. Source: k8s.io/kubernetes, pkg/apis/core/validation, in its order.
"""

import re
from collections.abc import Callable, Mapping, Sequence

from cluster.api.validation.pods.containers import required_pull_policy
from cluster.api.validation.pods.volume_mounts import relative_path
from cluster.api.validation.rules import Errors, listed, mapping, named, one_of, text, within
from cluster.api.validation.storage.persistent_claims import validate_claim_template
from cluster.api.validation.storage.projections import check_files, check_items, validate_projected
from cluster.machinery import field_errors, names
from cluster.machinery.objects import Object
from cluster.machinery.quantity import parse_quantity

MORE_THAN_ONE = "may not specify more than 1 volume type"
_HOST_PATH_TYPES = ("", "BlockDevice", "CharDevice", "Directory", "DirectoryOrCreate", "File", "FileOrCreate", "Socket")
_PARTITION_ERROR = "must be between 1 and 255, inclusive"
"""Upstream's message. 0, which means the entire disk, is also accepted."""
_NODE_NAMES = {
    "iqn": re.compile(r"iqn\.\d{4}-\d{2}\.([[:alnum:]-.]+)(:[^,;*&$|\s]+)$".replace("[[:alnum:]-.]", "[A-Za-z0-9.-]")),
    "eui": re.compile(r"eui.[0-9A-Fa-f]{16}"),
    "naa": re.compile(r"naa.[0-9A-Fa-f]{32}"),
}
_NAME_AND_PORTAL_LIMIT = 64
_NAME_AND_PORTAL_ERROR = (
    "Total length of <volume name>:<iscsi.targetPortal> must be under 64 characters "
    "if iscsi.initiatorName is specified."
)


def validate_volumes(volumes: Sequence[Object], path: str, pod_name: str = "") -> tuple[dict[str, Object], Errors]:
    """Return the valid volumes by name, and the errors. `pod_name` prefixes the claims of ephemeral volumes."""
    errors: Errors = []
    by_name: dict[str, Object] = {}
    ephemeral_claims = {
        f"{pod_name}-{text(volume, 'name')}" for volume in volumes if pod_name and volume.get("ephemeral")
    }
    for index, volume in enumerate(volumes):
        field_path, name = f"{path}[{index}]", text(volume, "name")
        faults = check_source(field_path, volume, pod_name=pod_name)
        if not name:
            faults.append(field_errors.required(f"{field_path}.name"))
        else:
            faults += named(f"{field_path}.name", name, names.dns_label)
        if name in by_name:
            faults.append(field_errors.duplicate(f"{field_path}.name", name))
        if faults:
            errors += faults
        else:
            by_name[name] = volume
        claimed = text(mapping(volume, "persistentVolumeClaim"), "claimName")
        if claimed and claimed in ephemeral_claims:
            detail = "must not reference a PVC that gets created for an ephemeral volume"
            errors.append(field_errors.invalid(f"{field_path}.persistentVolumeClaim.claimName", claimed, detail))
    return by_name, errors


def check_source(path: str, volume: Object, *, pod_name: str = "") -> Errors:
    """Validate the first source, and report any others as forbidden."""
    errors: Errors = []
    set_fields = [key for key in volume if key in VOLUME_SOURCES and volume[key] is not None]
    if not set_fields:
        return [field_errors.required(path, "must specify a volume type")]
    if len(set_fields) > 1:
        set_fields.sort(key=list(VOLUME_SOURCES).index)
        errors = [
            field_errors.forbidden(f"{path}.{_TOO_MANY_AS.get(key, key)}", MORE_THAN_ONE) for key in set_fields[1:]
        ]
    key, source = set_fields[0], volume[set_fields[0]]
    source_errors = VOLUME_SOURCES[key](f"{path}.{_VALIDATED_AS.get(key, key)}", source)
    name = text(volume, "name")
    initiated = key == "iscsi" and source.get("initiatorName") is not None
    if initiated and len(f"{name}:{text(source, 'targetPortal')}") > _NAME_AND_PORTAL_LIMIT:
        source_errors.append(field_errors.invalid(f"{path}.name", name, _NAME_AND_PORTAL_ERROR))
    if key == "ephemeral" and pod_name and name:
        claim = f"{pod_name}-{name}"
        source_errors += [
            field_errors.invalid(f"{path}.name", name, f"PVC name {field_errors.quoted(claim)}: {error}")
            for error in names.dns_subdomain(claim)
        ]
    return source_errors + errors


def _empty_dir(path: str, source: Object) -> Errors:
    limit = source.get("sizeLimit")
    if limit is None or parse_quantity(limit) >= 0:
        return []
    return [field_errors.forbidden(f"{path}.sizeLimit", "SizeLimit field must be a valid resource quantity")]


def host_path(path: str, source: Object) -> Errors:
    location = text(source, "path")
    if not location:
        return [field_errors.required(f"{path}.path")]
    kind = source.get("type")
    return no_backsteps(f"{path}.path", location) + (
        one_of(f"{path}.type", kind, _HOST_PATH_TYPES) if kind is not None else []
    )


def no_backsteps(path: str, location: str) -> Errors:
    return [field_errors.invalid(path, location, "must not contain '..'")] if ".." in location.split("/") else []


def _git(path: str, source: Object) -> Errors:
    errors = [] if text(source, "repository") else [field_errors.required(f"{path}.repository")]
    return errors + relative_path(f"{path}.directory", text(source, "directory"))


def _disk(key: str) -> Callable[[str, Object], Errors]:
    """Return a validator for a cloud disk with an optional partition."""

    def check(path: str, source: Object) -> Errors:
        errors = [] if text(source, key) else [field_errors.required(f"{path}.{key}")]
        partition = source.get("partition") or 0
        fits = 0 <= partition <= 255
        return errors if fits else [*errors, field_errors.invalid(f"{path}.partition", partition, _PARTITION_ERROR)]

    return check


def nfs(path: str, source: Object) -> Errors:
    errors = [field_errors.required(f"{path}.{key}") for key in ("server", "path") if not text(source, key)]
    location = text(source, "path")
    if not location.startswith("/"):
        errors.append(field_errors.invalid(f"{path}.path", location, "must be an absolute path"))
    return errors


def _secret(path: str, source: Object) -> Errors:
    errors = [] if text(source, "secretName") else [field_errors.required(f"{path}.secretName")]
    return errors + check_files(path, source)


def _config_map(path: str, source: Object) -> Errors:
    errors = [] if text(source, "name") else [field_errors.required(f"{path}.name")]
    return errors + check_files(path, source)


def _claim(path: str, source: Object) -> Errors:
    return [] if text(source, "claimName") else [field_errors.required(f"{path}.claimName")]


def _ephemeral(path: str, source: Object) -> Errors:
    template = source.get("volumeClaimTemplate")
    field_path = f"{path}.volumeClaimTemplate"
    return [field_errors.required(field_path)] if template is None else validate_claim_template(field_path, template)


def iscsi(path: str, source: Object, other_name: str = "must be valid format starting with iqn, eui, or naa") -> Errors:
    errors = [] if text(source, "targetPortal") else [field_errors.required(f"{path}.targetPortal")]
    name = text(source, "iqn")
    errors += _node_name(f"{path}.iqn", name, other_name) if name else [field_errors.required(f"{path}.iqn")]
    errors += within(f"{path}.lun", source.get("lun"), 0, 255)
    if (source.get("chapAuthDiscovery") or source.get("chapAuthSession")) and source.get("secretRef") is None:
        errors.append(field_errors.required(f"{path}.secretRef"))
    if (initiator := source.get("initiatorName")) is not None:
        errors += _node_name(f"{path}.initiatorname", initiator, other_name)
    return errors


def _node_name(path: str, name: str, other_name: str) -> Errors:
    if name[:3] not in _NODE_NAMES:
        return [field_errors.invalid(path, name, other_name)]
    return [] if _NODE_NAMES[name[:3]].match(name) else [field_errors.invalid(path, name, "must be valid format")]


def _flocker(path: str, source: Object) -> Errors:
    name, uuid = text(source, "datasetName"), text(source, "datasetUUID")
    errors: Errors = []
    if not name and not uuid:
        errors.append(field_errors.required(path, "one of datasetName and datasetUUID is required"))
    if name and uuid:
        detail = "datasetName and datasetUUID can not be specified simultaneously"
        errors.append(field_errors.invalid(path, "resource", detail))
    if "/" in name:
        errors.append(field_errors.invalid(f"{path}.datasetName", name, "must not contain '/'"))
    return errors


def _quobyte(path: str, source: Object) -> Errors:
    registry, hosts = text(source, "registry"), "must be a host:port pair or multiple pairs separated by commas"
    errors: Errors = []
    if not registry:
        errors.append(field_errors.required(f"{path}.registry", hosts))
    elif len(text(source, "tenant")) > 64:
        detail = "must be a UUID and may not exceed a length of 64 characters"
        errors.append(field_errors.required(f"{path}.tenant", detail))
    else:
        pairs = [pair for pair in registry.split(",") if pair.count(":") != 1]
        errors += [field_errors.invalid(f"{path}.registry", registry, hosts) for _ in pairs]
    return errors + ([] if text(source, "volume") else [field_errors.required(f"{path}.volume")])


def fibre_channel(path: str, source: Object) -> Errors:
    ports, identifiers = listed(source, "targetWWNs"), listed(source, "wwids")
    errors: Errors = []
    if not ports and not identifiers:
        detail = "must specify either targetWWNs or wwids, but not both"
        errors.append(field_errors.required(f"{path}.targetWWNs", detail))
    if ports and identifiers:
        detail = "targetWWNs and wwids can not be specified simultaneously"
        errors.append(field_errors.invalid(f"{path}.targetWWNs", ports, detail))
    if ports:
        if source.get("lun") is None:
            errors.append(field_errors.required(f"{path}.lun", "lun is required if targetWWNs is specified"))
        else:
            errors += within(f"{path}.lun", source["lun"], 0, 255)
    return errors


def _flex(path: str, source: Object) -> Errors:
    errors = [] if text(source, "driver") else [field_errors.required(f"{path}.driver")]
    for key in sorted(mapping(source, "options")):
        domain = f".{key.partition('/')[0].lower()}"
        if domain.endswith((".kubernetes.io", ".k8s.io")):
            detail = "kubernetes.io and k8s.io namespaces are reserved"
            errors.append(field_errors.invalid(f"{path}.options[{key}]", key, detail))
    return errors


_MANAGED_DISK = "/subscriptions/{sub-id}/resourcegroups/{group-name}/providers/microsoft.compute/disks/{disk-id}"
_BLOB_DISK = "https://{account-name}.blob.core.windows.net/{container-name}/{disk-name}.vhd"


def _azure_disk(path: str, source: Object) -> Errors:
    errors = [field_errors.required(f"{path}.{key}") for key in ("diskName", "diskURI") if not text(source, key)]
    kind, location = source.get("kind"), text(source, "diskURI")
    if (caching := source.get("cachingMode")) is not None:
        errors += one_of(f"{path}.cachingMode", caching, ("None", "ReadOnly", "ReadWrite"))
    if kind is None:
        return errors
    errors += one_of(f"{path}.kind", kind, ("Dedicated", "Managed", "Shared"))
    start, wanted = ("/subscriptions/", _MANAGED_DISK) if kind == "Managed" else ("https://", _BLOB_DISK)
    if not location.startswith(start):
        errors.append(field_errors.not_supported(f"{path}.diskURI", location, (wanted,)))
    return errors


def _storage_os(path: str, source: Object) -> Errors:
    name, namespace = text(source, "volumeName"), text(source, "volumeNamespace")
    field_path = f"{path}.volumeName"
    errors = named(field_path, name, names.dns_label) if name else [field_errors.required(field_path)]
    errors += named(f"{path}.volumeNamespace", namespace, names.dns_label) if namespace else []
    return errors + _secret_name(path, source)


def _secret_name(path: str, source: Object) -> Errors:
    """Require a name in `secretRef` if it is set."""
    secret = source.get("secretRef")
    return [] if secret is None or text(secret, "name") else [field_errors.required(f"{path}.secretRef.name")]


def _cinder(path: str, source: Object) -> Errors:
    errors = [] if text(source, "volumeID") else [field_errors.required(f"{path}.volumeID")]
    return errors + _secret_name(path, source)


def _image(path: str, source: Object) -> Errors:
    policy = text(source, "pullPolicy")
    errors = [] if text(source, "reference") else [field_errors.required(f"{path}.reference")]
    return errors + required_pull_policy(f"{path}.pullPolicy", policy)


def _csi(path: str, source: Object) -> Errors:
    errors = csi_driver(f"{path}.driver", text(source, "driver"))
    secret = source.get("nodePublishSecretRef")
    if secret is not None:
        name = text(secret, "name")
        errors += (
            named(f"{path}.name", name, names.dns_subdomain)
            if name
            else [field_errors.required(f"{path}.nodePublishSecretRef.name")]
        )
    return errors


def csi_driver(path: str, name: str) -> Errors:
    if not name:
        return [field_errors.required(path)]
    errors = [field_errors.too_long(path, 63)] if len(name) > 63 else []
    return errors + [field_errors.invalid(path, name, error) for error in names.dns_subdomain(name.lower())]


def _downward_api(path: str, source: Object) -> Errors:
    return check_items(path, source, downward=True)


def _required_fields_validator(*keys: str) -> Callable[[str, Object], Errors]:
    """Return a validator that only checks for required fields."""

    def check(path: str, source: Object) -> Errors:
        return [field_errors.required(f"{path}.{key}") for key in keys if not source.get(key)]

    return check


VOLUME_SOURCES: Mapping[str, Callable[[str, Object], Errors]] = {
    "emptyDir": _empty_dir,
    "hostPath": host_path,
    "gitRepo": _git,
    "gcePersistentDisk": _disk("pdName"),
    "awsElasticBlockStore": _disk("volumeID"),
    "secret": _secret,
    "nfs": nfs,
    "iscsi": iscsi,
    "glusterfs": _required_fields_validator("endpoints", "path"),
    "flocker": _flocker,
    "persistentVolumeClaim": _claim,
    "rbd": _required_fields_validator("monitors", "image"),
    "cinder": _cinder,
    "cephfs": _required_fields_validator("monitors"),
    "quobyte": _quobyte,
    "downwardAPI": _downward_api,
    "fc": fibre_channel,
    "flexVolume": _flex,
    "configMap": _config_map,
    "azureFile": _required_fields_validator("secretName", "shareName"),
    "vsphereVolume": _required_fields_validator("volumePath"),
    "photonPersistentDisk": _required_fields_validator("pdID"),
    "portworxVolume": _required_fields_validator("volumeID"),
    "azureDisk": _azure_disk,
    "storageos": _storage_os,
    "projected": validate_projected,
    "scaleIO": _required_fields_validator("gateway", "system", "volumeName"),
    "csi": _csi,
    "ephemeral": _ephemeral,
    "image": _image,
}
"""In upstream's order: if two sources are set, the later one is reported as forbidden."""
_VALIDATED_AS = {"gcePersistentDisk": "persistentDisk"}
_TOO_MANY_AS = {"cephfs": "cephFS", "downwardAPI": "downwarAPI"}
"""Fields that have a different name in upstream's error paths."""
