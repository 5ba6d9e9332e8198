"""Build a container's mounts and devices from its pod's volumes, including subPath and recursive read-only."""

from collections.abc import Mapping
from pathlib import Path

from cluster.kubelet.containers.environment import expand, referenced_names
from cluster.kubelet.runtime.interface import Device, Mount
from cluster.kubelet.volumes.sub_paths import OutsideVolume, bind_sub_path
from cluster.kubelet.volumes.volume import Volume, VolumeError
from cluster.machinery.objects import Object


def is_recursive(mount: Object, supported: bool) -> bool:
    """Return whether a mount is recursively read-only. Raises VolumeError."""
    mode, name = mount.get("recursiveReadOnly") or "Disabled", mount["name"]
    if mode == "Disabled":
        return False
    if not mount.get("readOnly"):
        raise VolumeError(f'volume "{name}" requested recursive read-only mode, but it is not read-only')
    if (propagation := mount.get("mountPropagation") or "None") != "None":
        text = f'requested recursive read-only mode, but it is not compatible with propagation "{propagation}"'
        raise VolumeError(f'volume "{name}" {text}')
    if mode == "Enabled" and not supported:
        raise VolumeError(f'volume "{name}" requested recursive read-only mode, but it is not supported by the runtime')
    return supported


def container_devices(container: Object, volumes: Mapping[str, Volume]) -> tuple[Device, ...]:
    """The container's volumeDevices. Blocking. Raises VolumeError."""
    devices = []
    for wanted in container.get("volumeDevices") or ():
        volume = volumes.get(wanted["name"])
        if volume is None or not volume.is_block:
            raise VolumeError(f'cannot find volume "{wanted["name"]}" to pass into container "{container["name"]}"')
        permissions = "r" if volume.read_only else "mrw"
        devices.append(Device(wanted["devicePath"], str(volume.path.resolve()), permissions))
    return tuple(devices)


def container_mounts(
    container: Object,
    volumes: Mapping[str, Volume],
    env: Mapping[str, str],
    pod_dir: Path,
    *,
    recursive: bool = False,
) -> tuple[Mount, ...]:
    """
    Return the container's mounts, binding each subPath below `pod_dir`. Blocking.

    `recursive` is whether the runtime supports recursive read-only mounts. Raises VolumeError or OSError.
    """
    mounts = []
    for index, wanted in enumerate(container.get("volumeMounts") or ()):
        volume = volumes.get(wanted["name"])
        if volume is None:
            raise VolumeError(f'cannot find volume "{wanted["name"]}" to mount into container "{container["name"]}"')
        host = volume.path
        sub_path = wanted.get("subPath") or ""
        if wanted.get("subPathExpr"):
            # Otherwise the pods that lack the variable would share a directory without noticing.
            if missing := sorted(name for name in referenced_names(wanted["subPathExpr"]) if not env.get(name)):
                raise VolumeError(f"missing value for {', '.join(missing)}")
            sub_path = expand(wanted["subPathExpr"], env)
        if sub_path:
            target = pod_dir / "volume-subpaths" / wanted["name"] / container["name"] / str(index)
            try:
                host = bind_sub_path(volume.path, sub_path, target)
            except OutsideVolume as error:
                raise VolumeError(str(error)) from error
        elif not volume.is_remote and not host.exists():
            # A missing hostPath without a type is created as a directory, as runtimes do upstream.
            host.mkdir(parents=True, exist_ok=True)
        mounts.append(
            Mount(
                container_path=wanted["mountPath"]
                if wanted["mountPath"].startswith("/")
                else f"/{wanted['mountPath']}",
                host_path=str(host),
                read_only=bool(wanted.get("readOnly")) or volume.read_only,
                propagation=wanted.get("mountPropagation") or "None",
                recursive_read_only=is_recursive(wanted, recursive),
            )
        )
    return tuple(mounts)
