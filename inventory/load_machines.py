"""Load an inventory whose machines Hanse creates: the provider supplies hosts, and the file their settings. Pure."""

import dataclasses
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, NamedTuple

from inventory import fields, topology
from inventory.edits import Edits
from inventory.errors import FieldError, InvalidInventoryError, Problems, did_you_mean, field_errors
from inventory.load import build_spec, checked_document, with_positions
from inventory.load_pools import checked_pools
from inventory.model import ClusterSpec, HostSpec, NetworkSettings, PodNetwork, Role
from inventory.pools.model import POOL_LABEL, NodePool
from inventory.settings import build as settings, fields as setting_fields
from inventory.validate import validate
from inventory.yaml_tree import Document

MASTERS, WORKERS = "masters", "workers"
_FIELDS = {**fields.CLUSTER, "hosts": dataclasses.replace(fields.CLUSTER["hosts"], required=False)}
_OF_HOSTS = (*setting_fields.NODE, *setting_fields.LABELS_AND_TAINTS)


class RequestedMachines(NamedTuple):
    values: Mapping[str, Any]
    """The section `machines`."""
    pools: Sequence[NodePool] | None
    """None if the inventory does not mention pools."""
    network: NetworkSettings


def requested_machines(text: str, source: str, edits: Edits) -> RequestedMachines:
    """Return what the provider must know before the hosts exist. Raises InvalidInventoryError."""
    document, values = _checked(text, source, edits)
    machines = values.get("machines", {})
    path, declared = (("pools",), values) if "pools" in values else (("machines", "pools"), machines)
    pools, errors = checked_pools(declared.get("pools", {}), path)
    if "pools" in values and "pools" in machines:
        errors.append(FieldError(path, "`machines` already has pools; list all of them there"))
    _raise(errors, source, document)
    return RequestedMachines(machines, pools if "pools" in declared else None, build_spec(values, "").network)


def load_machines(
    text: str,
    source: str,
    edits: Edits,
    machines: Callable[[NetworkSettings], ClusterSpec],
    roles: Mapping[str, Collection[str]],
    *,
    on_hypervisor: bool = False,
) -> ClusterSpec:
    """
    Return the provider's cluster with the settings of the inventory. Raises InvalidInventoryError.

    Args:
        text: The inventory; empty if the cluster has only options.
        machines: Builds the provider's cluster for these networks.
        roles: Host name -> its roles, if they have changed since its creation.
        on_hypervisor: Whether the machines share a network segment that, unlike a cloud's, carries any address.
    """
    document, values = _checked(text, source, edits)
    wanted = build_spec(values, "")
    try:
        provided = machines(wanted.network)
    except InvalidInventoryError as error:
        if all(fault.path in document.marks for fault in error.faults):
            _raise(error.faults, source, document)
        raise
    errors = [
        *field_errors(_unsupported(provided, values, on_hypervisor)),
        *settings.reference_errors(values, is_federation=bool(provided.federation)),
    ]
    hosts = []
    for host in provided.hosts:
        groups = _groups_of(host, roles.get(host.name, host.roles), values)
        errors += [
            FieldError(("groups", name, "labels", key), f"{host.name} gets this label from its provider or its pool")
            for name, group in groups.items()
            for key, value in group.get("labels", {}).items()
            if host.labels.get(key, value) != value
        ]
        hosts.append(_with_settings(host, [values, *groups.values()], wanted.network))
    plane = provided.control_plane
    spec = dataclasses.replace(
        wanted,
        name=provided.name,
        hosts=topology.with_taints(tuple(hosts)),
        provider=provided.provider,
        cloud=provided.cloud,
        federation=provided.federation,
        control_plane=dataclasses.replace(
            plane,
            load_balancer=plane.load_balancer or wanted.control_plane.load_balancer,
            extra_names=(*plane.extra_names, *wanted.control_plane.extra_names),
        ),
    )
    _raise(errors or [_without_host(error) for error in validate(spec)], source, document)
    return spec


def require_known_groups(text: str, source: str, names: Collection[str]) -> None:
    """Raise InvalidInventoryError for a group that is not named for a role or for one of these pools and machines."""
    document, values = _checked(text, source, {})
    known = (MASTERS, WORKERS, *names)
    why = f"with `machines`, a group is named {MASTERS}, {WORKERS}, or after a pool or a machine"
    unknown = [name for name in values.get("groups", {}) if name not in known]
    _raise([FieldError(("groups", name), why + did_you_mean(name, known)) for name in unknown], source, document)


def _checked(text: str, source: str, edits: Edits) -> tuple[Document, dict[str, Any]]:
    document, values, errors = checked_document(text or "{}", edits, _FIELDS)
    if "hosts" in values:
        errors.append(FieldError(("hosts",), "this cluster's provider creates its hosts; remove this key"))
    _raise(errors, source, document)
    return document, values


def _raise(errors: Sequence[FieldError], source: str, document: Document) -> None:
    if errors:
        raise InvalidInventoryError(source, with_positions(errors, document) if document.value else list(errors))


def _groups_of(host: HostSpec, roles: Collection[str], values: Mapping[str, Any]) -> dict[str, Any]:
    """Return the groups that select the host, from lowest to highest precedence."""
    names = (MASTERS if Role.CONTROL_PLANE in roles else WORKERS, host.labels.get(POOL_LABEL, ""), host.name)
    return {name: values["groups"][name] for name in names if name in values.get("groups", {})}


def _with_settings(host: HostSpec, layers: Sequence[Mapping[str, Any]], network: NetworkSettings) -> HostSpec:
    # Whether masters are tainted depends on the taints of the workers, so it is decided again.
    own_taints = () if host.has(Role.CONTROL_PLANE) else host.taints
    return dataclasses.replace(
        host,
        labels={**settings.merged(layers, "labels"), **host.labels},
        taints=settings.merged_taints([*layers, {"taints": own_taints}]),
        settings=settings.node_settings(layers),
        runs_kube_proxy=network.kube_proxy,
    )


def _without_host(error: FieldError) -> FieldError:
    """Point at the cluster's setting, because the file has no hosts."""
    is_of_host = len(error.path) > 2 and error.path[0] == "hosts" and error.path[2] in _OF_HOSTS
    return dataclasses.replace(error, path=error.path[2:]) if is_of_host else error


def _unsupported(provided: ClusterSpec, values: Mapping[str, Any], on_hypervisor: bool) -> Problems:
    """Report the settings that the provider determines, and those that a cloud's network cannot carry."""
    plane, network = values.get("control_plane", {}), values.get("network", {})
    if "ssh" in values:
        yield ("ssh",), "Hanse creates the login of its machines; remove this key"
    if plane.get("virtual_address"):
        yield ("control_plane", "virtual_address"), "the provider assigns the API's address; remove this key"
    if on_hypervisor or not provided.provider.is_cloud:
        return
    if plane.get("load_balancer"):
        yield ("control_plane", "load_balancer"), "the cloud provides it; use `extra_names` for other names"
    why = "a cloud routes only the addresses that it assigned"
    if network.get("pod_network") == PodNetwork.HOST_ROUTES:
        yield ("network", "pod_network"), f"{why}; use vxlan"
    if network.get("load_balancer_addresses"):
        yield ("network", "load_balancer_addresses"), f"{why}; remove this key"
    if "bgp" in values:
        yield ("bgp",), f"{why}; remove this key"
