"""
The write strategy for Services: allocates cluster IPs and node ports, and handles changes of type.

Source of the rules: k8s.io/kubernetes, pkg/registry/core/service/storage/{storage,alloc}.go and strategy.go.
"""

from collections.abc import Sequence

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.apiserver.registry.allocation import Allocator, NotAllocated, Ports, RangeIsFull, Rollback
from cluster.apiserver.registry.ip_families import init_ip_families, same_addresses
from cluster.apiserver.registry.strategy import Strategy, Undo
from cluster.machinery import field_errors
from cluster.machinery.field_errors import FieldError
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, InternalError, invalid

_ENDPOINTS = resources.named("endpoints")


def has_address(spec: Object) -> bool:
    return spec.get("type") != "ExternalName"


def needs_health_port(spec: Object) -> bool:
    """Return whether the Service needs a health check node port, which load balancers probe for local endpoints."""
    return spec.get("type") == "LoadBalancer" and spec.get("externalTrafficPolicy") == "Local"


def held_ports(spec: Object) -> set[int]:
    """Return all node ports of a Service, including the health check node port."""
    ports = [*_node_ports(spec), spec.get("healthCheckNodePort")]
    return {int(port) for port in ports if port}


def needs_node_ports(spec: Object) -> bool:
    kind = spec.get("type")
    return kind == "NodePort" or (kind == "LoadBalancer" and spec.get("allocateLoadBalancerNodePorts") is not False)


def _node_ports(spec: Object) -> list[int]:
    return [port.get("nodePort") or 0 for port in spec.get("ports") or ()]


def _invalid(name: str, errors: Sequence[FieldError]) -> ApiError:
    return invalid("", "Service", name, [(error.reason, error.message, error.field) for error in errors])


class ServiceStrategy(Strategy):
    def __init__(self, resource: Resource, allocator: Allocator | None = None) -> None:
        super().__init__(resource)
        self.allocator = allocator

    def prepare_for_update(self, new: Object, old: Object, subresource: str) -> None:
        super().prepare_for_update(new, old, subresource)
        if not subresource:
            # This runs after managedFields is updated, so the dropped fields stay recorded for the client.
            _drop_for_type(new, new["spec"], old.get("spec") or {})

    async def begin_create(self, obj: Object, *, dry_run: bool) -> Undo | None:
        spec = obj.setdefault("spec", {})
        if spec.get("clusterIP") and not spec.get("clusterIPs"):
            spec["clusterIPs"] = [spec["clusterIP"]]
        return await self._allocate(obj, None, dry_run=dry_run)

    async def begin_update(self, new: Object, old: Object, *, dry_run: bool) -> Undo | None:
        spec, before = new.setdefault("spec", {}), old.get("spec") or {}
        _carry_over(spec, before)
        _sync_cluster_ips(spec, before)
        return await self._allocate(new, before, dry_run=dry_run)

    async def after_update(self, new: Object, old: Object) -> None:
        await self._free(old.get("spec") or {}, new.get("spec") or {})

    async def after_delete(self, obj: Object) -> None:
        await self._free(obj.get("spec") or {}, {})
        if self.allocator is not None:
            await self.allocator.delete(_ENDPOINTS, obj["metadata"]["namespace"], obj["metadata"]["name"])

    async def _allocate(self, obj: Object, before: Object | None, *, dry_run: bool) -> Undo | None:
        """Allocate what `obj` needs and `before` does not already have. Raises Invalid or InternalError."""
        allocator, name = self.allocator, obj["metadata"].get("name") or ""
        if allocator is None:
            return None
        dry_run = dry_run or not name  # validation rejects a Service without a name
        if errors := init_ip_families(obj["spec"], before, allocator.families):
            raise _invalid(name, errors)
        rollback: Rollback = []

        async def undo() -> None:
            for free in rollback:
                await free()

        try:
            if has_address(obj["spec"]):
                await _allocate_addresses(allocator, obj, before, rollback, dry_run=dry_run)
            await _allocate_ports(Ports(allocator, name, rollback, dry_run=dry_run), name, obj["spec"], before)
        except BaseException:
            await undo()
            raise
        return undo if rollback else None

    async def _free(self, before: Object, now: Object) -> None:
        if self.allocator is None:
            return
        for address in _addresses(before):
            if address not in _addresses(now):
                await self.allocator.free_address(address)
        for number in held_ports(before) - held_ports(now):
            await self.allocator.free_port(number)


def _addresses(spec: Object) -> list[str]:
    """Return the Service's allocated cluster IPs."""
    return [address for address in spec.get("clusterIPs") or [spec.get("clusterIP")] if address and address != "None"]


async def _allocate_addresses(
    allocator: Allocator, obj: Object, before: Object | None, rollback: Rollback, *, dry_run: bool
) -> None:
    """Allocate a cluster IP per IP family. An existing Service gets a second one if it becomes dual-stack."""
    spec = obj["spec"]
    requested, families = spec.get("clusterIPs") or [], spec.get("ipFamilies") or []
    had_address = before is not None and has_address(before)
    grows = before is not None and len(before.get("ipFamilies") or ()) == 1 and len(families) == 2
    if requested[:1] == ["None"] or (had_address and not grows):
        return
    addresses = requested[:1] if had_address else []
    for index in range(len(addresses), len(families)):
        wanted = requested[index] if index < len(requested) else ""
        addresses.append(await _allocate_address(allocator, obj, wanted, families[index], rollback, dry_run=dry_run))
    spec["clusterIP"], spec["clusterIPs"] = addresses[0], addresses


async def _allocate_address(
    allocator: Allocator, obj: Object, wanted: str, family: str, rollback: Rollback, *, dry_run: bool
) -> str:
    requested, metadata = obj["spec"].get("clusterIPs") or [""], {"name": "", **obj["metadata"]}
    try:
        return await allocator.allocate_address(
            wanted, metadata["namespace"], metadata["name"], rollback, dry_run=dry_run, family=family
        )
    except NotAllocated as why:
        text = f"failed to allocate IP {wanted}: {why}"
        raise _invalid(metadata["name"], [field_errors.invalid("spec.clusterIPs", requested, text)]) from None
    except RangeIsFull as why:
        name = metadata["name"]
        raise InternalError(f'failed to allocate a serviceIP for Service "{name}": {why}') from None


async def _allocate_ports(ports: Ports, name: str, spec: Object, before: Object | None) -> None:
    if spec.get("type") in ("NodePort", "LoadBalancer"):
        for index, port in enumerate(spec.get("ports") or ()):
            if not port.get("nodePort") and not needs_node_ports(spec):
                continue
            path = f"spec.ports[{index}].nodePort"
            try:
                if before is None:
                    await _allocate_port_on_create(ports, spec["ports"], index)
                else:
                    await _allocate_port_on_update(ports, spec["ports"], index, before)
            except NotAllocated as why:
                raise _invalid(name, [field_errors.invalid(path, port.get("nodePort") or 0, str(why))]) from None
            except RangeIsFull as why:
                raise InternalError(f"failed to allocate a nodePort: {why}") from None
    if needs_health_port(spec) and not (before is not None and needs_health_port(before)):
        wanted = spec.get("healthCheckNodePort") or 0
        try:
            spec["healthCheckNodePort"] = await ports.take(wanted)
        except (NotAllocated, RangeIsFull) as why:
            requested = f"requested HealthCheck NodePort {wanted}" if wanted else "a HealthCheck NodePort 0"
            raise InternalError(f"failed to allocate {requested}: {why}") from None


async def _allocate_port_on_create(ports: Ports, listed: Sequence[Object], index: int) -> None:
    """Allocate a node port on create. TCP and UDP ports with the same number share it."""
    port = listed[index]
    alike = [other for other in listed if other["port"] == port["port"]]
    shared = alike[0].get("nodePort") if alike[0] is not port else None
    if not shared:
        port["nodePort"] = await ports.take(next((p["nodePort"] for p in alike if p.get("nodePort")), 0))
    elif not port.get("nodePort"):
        port["nodePort"] = shared
    elif port["nodePort"] != shared:
        await ports.take(port["nodePort"])


async def _allocate_port_on_update(ports: Ports, listed: Sequence[Object], index: int, before: Object) -> None:
    port = listed[index]
    if not port.get("nodePort"):
        port["nodePort"] = await ports.take()
    elif port["nodePort"] not in {*_node_ports(before), *(other.get("nodePort") for other in listed[:index])}:
        await ports.take(port["nodePort"])
    protocol, number = port.get("protocol"), port["nodePort"]
    if any((other.get("protocol"), other.get("nodePort")) == (protocol, number) for other in listed[:index]):
        raise ApiError(f"duplicate nodePort: {{{protocol} {number}}}", code=500, reason="")


def _carry_over(spec: Object, before: Object) -> None:
    """Keep the allocated IPs and ports that an update omits."""
    if has_address(spec) and has_address(before):
        for name in ("clusterIP", "clusterIPs"):
            if not spec.get(name) and before.get(name):
                spec[name] = before[name]
    if needs_node_ports(spec) and needs_node_ports(before):
        used = set(_node_ports(before)) & set(_node_ports(spec))
        known = {port.get("name"): port.get("nodePort") for port in before.get("ports") or ()}
        for port in spec.get("ports") or ():
            number = known.get(port.get("name"))
            if number and not port.get("nodePort") and number not in used:
                port["nodePort"] = number
    if needs_health_port(spec) and needs_health_port(before) and not spec.get("healthCheckNodePort"):
        spec["healthCheckNodePort"] = before.get("healthCheckNodePort")


def _sync_cluster_ips(spec: Object, before: Object) -> None:
    """Keep `clusterIPs` in sync for clients that set only `clusterIP`."""
    now, previous = spec.get("clusterIP") or "", before.get("clusterIP") or ""
    if before.get("clusterIPs") and not spec.get("clusterIPs") and now == previous:
        spec["clusterIPs"] = before["clusterIPs"]
    if now == previous or (spec.get("clusterIPs") or []) != (before.get("clusterIPs") or []):
        return
    if now:
        spec["clusterIPs"] = [now]
    else:
        spec.pop("clusterIPs", None)


def _drop_for_type(service: Object, spec: Object, before: Object) -> None:
    """Drop the fields that the new type does not use, unless the client has just changed them."""
    if has_address(before) and not has_address(spec):
        if same_addresses(spec, before):
            spec.pop("clusterIP", None)
            spec.pop("clusterIPs", None)
        _drop_unchanged(spec, before, "ipFamilies", "ipFamilyPolicy")
        spec.pop("internalTrafficPolicy", None)
    if needs_node_ports(before) and not needs_node_ports(spec) and set(_node_ports(spec)) <= {0, *_node_ports(before)}:
        for port in spec.get("ports") or ():
            port.pop("nodePort", None)
    if needs_health_port(before) and not needs_health_port(spec):
        _drop_unchanged(spec, before, "healthCheckNodePort")
    if before.get("type") == "LoadBalancer" != spec.get("type"):
        _drop_unchanged(spec, before, "allocateLoadBalancerNodePorts", "loadBalancerClass")
    if _is_externally_accessible(before) and not _is_externally_accessible(spec):
        _drop_unchanged(spec, before, "externalTrafficPolicy")
    if spec.get("type") != "LoadBalancer" and service.get("status") is not None:
        service["status"] = {**service["status"], "loadBalancer": {}}


def _drop_unchanged(spec: Object, before: Object, *names: str) -> None:
    for name in names:
        if name in spec and spec[name] == before.get(name):
            del spec[name]


def _is_externally_accessible(spec: Object) -> bool:
    outer = spec.get("type") == "ClusterIP" and spec.get("externalIPs")
    return spec.get("type") in ("NodePort", "LoadBalancer") or bool(outer)
