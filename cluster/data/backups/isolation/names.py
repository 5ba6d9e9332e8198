"""Gives a drill's Pods the names that production's Pods see: in DNS, in /etc/hosts and in the downward API. Pure."""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from cluster.api.pod_references import containers_of
from cluster.data.applications.objects import runs_pods
from cluster.data.applications.workloads import pod_of
from cluster.data.backups.isolation.objects import own_container
from cluster.data.kinds import GROUP, kind_of
from cluster.machinery.objects import Object, copy_object, key_of, name_of
from cluster.settings import CLUSTER_DOMAIN

SOURCE = f"{GROUP}/source-namespace"
"""Annotation of a drill's Pod, which the downward API gives it in place of its namespace."""
_OWN_NAMESPACE = "metadata.namespace"
_HOSTS, _HOSTS_VOLUME = "/etc/hosts", "hanse-drill-hosts"
_TOKEN_PREFIX = "kube-api-access-"  # noqa: S105 - the name of a volume
"""The API server mounts a volume with this prefix in place of the one that it would add."""
_MAX_HOSTNAME = 64


@dataclass(frozen=True, slots=True)
class ResolvConf:
    """What the kubelet gives a Pod with the policy ClusterFirst."""

    nameservers: tuple[str, ...]
    searches: tuple[str, ...]
    options: tuple[str, ...]

    @staticmethod
    def parse(text: str) -> "ResolvConf":
        lines = [line.split() for line in text.splitlines()]
        keywords = ("nameserver", "search", "options")
        return ResolvConf(
            *(tuple(word for line in lines if line[:1] == [key] for word in line[1:]) for key in keywords)
        )

    @property
    def domain(self) -> str:
        """The cluster's domain."""
        found = (re.fullmatch(r"svc\.([a-z0-9.-]*[a-z0-9])\.?", search) for search in self.searches)
        return next((match[1] for match in found if match), CLUSTER_DOMAIN)


@dataclass(frozen=True, slots=True)
class Names:
    namespaces: Mapping[str, str]
    """The temporary namespace for each of production's."""
    defaults: ResolvConf
    """That of a Pod in the first temporary namespace."""
    image: str
    """An image with a shell."""
    resolver: str = ""
    """The address of the server that answers production's names with the drill's records, if the drill has one."""


def with_production_names(copy: Object, names: Names, aliases: Sequence[Object], *, reaches_api: bool) -> Object:
    """
    Change an object of a temporary namespace so that it sees production's names, and return it.

    `aliases` are further entries for /etc/hosts. A Pod that reaches the API server gets its actual namespace,
    because it has rights only there.
    """
    namespace = key_of(copy).namespace
    source = next(source for source, temporary in names.namespaces.items() if temporary == namespace)
    if kind_of(copy) == "Service" and (target := copy["spec"].get("externalName")):
        for production, temporary in names.namespaces.items():
            target = target.replace(
                f".{production}.svc.{names.defaults.domain}", f".{temporary}.svc.{names.defaults.domain}"
            )
        copy["spec"]["externalName"] = target
    if not runs_pods(copy) or (pod := pod_of(copy)) is None:
        return copy
    spec = pod["spec"]
    if aliases:
        spec["hostAliases"] = [*aliases, *(spec.get("hostAliases") or ())]
    if not names.resolver:  # the names of the temporary namespace are then the only ones that lead to every Pod
        return copy
    _use_resolver(spec, names, source)
    if reaches_api:
        _write_out_namespace(spec, source)
    else:
        _show_source_namespace(pod, source)
    if subdomain := copy["spec"].get("serviceName") or spec.get("subdomain"):
        _rewrite_hosts_file(spec, names.image, namespace, source)
        longest = spec.get("hostname") or f"{name_of(copy)}-{'9' * (2 if kind_of(copy) == 'StatefulSet.apps' else 16)}"
        if len(f"{longest}.{subdomain}.{namespace}.svc.{names.defaults.domain}") > _MAX_HOSTNAME:
            spec.pop("setHostnameAsFQDN", None)  # the kubelet would not start the Pod
    return copy


def _use_resolver(spec: Object, names: Names, source: str) -> None:
    defaults, own = names.defaults, spec.get("dnsConfig") or {}
    if spec.get("dnsPolicy") == "None":
        own["nameservers"] = [names.resolver if each in defaults.nameservers else each for each in own["nameservers"]]
    elif spec.get("dnsPolicy") != "Default":
        first = f"{next(iter(names.namespaces.values()))}.svc."
        searches = [
            f"{source}.svc.{defaults.domain}",
            *(each for each in defaults.searches if not each.startswith(first)),
        ]
        options = [dict(zip(("name", "value"), option.split(":", 1), strict=False)) for option in defaults.options]
        spec["dnsPolicy"] = "None"
        spec["dnsConfig"] = {
            "nameservers": [names.resolver],
            "searches": list(dict.fromkeys([*searches, *(own.get("searches") or ())])),
            "options": list({option["name"]: option for option in (*options, *(own.get("options") or ()))}.values()),
        }


def _show_source_namespace(pod: Object, source: str) -> None:
    """Make the downward API and the file beside the ServiceAccount's token give production's namespace."""
    spec, volumes = pod["spec"], pod["spec"].get("volumes") or []
    has_token = any(volume["name"].startswith(_TOKEN_PREFIX) for volume in volumes)
    if not has_token and spec.get("automountServiceAccountToken") is not False:
        sources = [
            {"serviceAccountToken": {"path": "token"}},
            {"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
            {"downwardAPI": {"items": [{"path": "namespace", "fieldRef": {"fieldPath": _OWN_NAMESPACE}}]}},
        ]
        spec["volumes"] = [*volumes, {"name": f"{_TOKEN_PREFIX}drill", "projected": {"sources": sources}}]
        spec["serviceAccountName"] = spec.get("serviceAccountName") or spec.get("serviceAccount") or "default"
    for reference in _namespace_references(spec):
        reference["fieldPath"] = f"metadata.annotations['{SOURCE}']"
    metadata = pod["metadata"] = pod.get("metadata") or {}
    metadata["annotations"] = {**(metadata.get("annotations") or {}), SOURCE: source}


def _namespace_references(part: object) -> Iterator[Object]:
    if isinstance(part, dict) and part.get("fieldPath") == _OWN_NAMESPACE:
        yield part
    for value in part.values() if isinstance(part, dict) else part if isinstance(part, list) else ():
        yield from _namespace_references(value)


def _write_out_namespace(spec: Object, source: str) -> None:
    """Replace the variables that have the Pod's namespace only where they are part of a Service's name."""
    for container in containers_of(spec):
        variables = container.get("env") or ()
        for name in [re.escape(each["name"]) for each in variables if any(_namespace_references(each))]:
            use = re.compile(rf"(?<=\.)\$(?:\({name}\)|\{{{name}\}}|{name})(?=\.svc\b)")
            for variable in (each for each in variables if each.get("value")):
                variable["value"] = use.sub(source, variable["value"])
            for field in ("command", "args"):
                if container.get(field):
                    container[field] = [use.sub(source, word) for word in container[field]]


def _rewrite_hosts_file(spec: Object, image: str, namespace: str, source: str) -> None:
    """Put production's name of the Pod first in /etc/hosts, where `hostname -f` and a reverse lookup find it."""
    containers = [*(spec.get("initContainers") or ()), *spec["containers"]]
    for container in containers:
        mounts = container.get("volumeMounts") or []
        if all(mount["mountPath"] != _HOSTS for mount in mounts):
            container["volumeMounts"] = [*mounts, {"name": _HOSTS_VOLUME, "mountPath": _HOSTS, "subPath": "hosts"}]
    edit = rf"s/([^[:space:]]+)\.{namespace}(\.svc\.[^[:space:]]+)/\1.{source}\2 &/"
    writer = own_container(_HOSTS_VOLUME, image, ["sh", "-c", f"sed -E '{edit}' {_HOSTS} >/names/hosts"])
    # The resources of another container pass the same LimitRanges, and add nothing to the Pod's.
    resources = copy_object(spec["containers"][0].get("resources") or {})
    resources.pop("claims", None)
    writer |= {"resources": resources, "volumeMounts": [{"name": _HOSTS_VOLUME, "mountPath": "/names"}]}
    spec["initContainers"] = [writer, *(spec.get("initContainers") or ())]
    spec["volumes"] = [*(spec.get("volumes") or ()), {"name": _HOSTS_VOLUME, "emptyDir": {}}]


def service_aliases(services: Iterable[Object], names: Names) -> list[Object]:
    """Return what /etc/hosts can do without a resolver: production's names of the Services that have an address."""
    sources = {temporary: source for source, temporary in names.namespaces.items()}
    domains = ("", ".svc", f".svc.{names.defaults.domain}")
    return [
        {"ip": address, "hostnames": [f"{name_of(each)}.{sources[key_of(each).namespace]}{end}" for end in domains]}
        for each in services
        if (address := each["spec"].get("clusterIP")) not in (None, "", "None")
    ]


def public_name_aliases(routes: Iterable[Object]) -> list[Object]:
    """Other plugins cannot keep a Pod from the Ingress on its own node, so the application's hosts lead nowhere."""
    specs = [route.get("spec") or {} for route in routes]
    hosts = {host for spec in specs for host in spec.get("hostnames") or ()}
    hosts |= {rule["host"] for spec in specs for rule in spec.get("rules") or () if rule.get("host")}
    names = sorted(host for host in hosts if not host.startswith("*"))
    return [{"ip": "127.0.0.1", "hostnames": names}] if names else []
