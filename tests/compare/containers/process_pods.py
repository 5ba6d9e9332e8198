"""Pods that differ in their security contexts, environment, names, namespaces and resources."""

import itertools
from collections.abc import Iterator

from cluster.machinery.objects import Object
from tests.compare.containers.machine import NAMED_USER_IMAGE, SECCOMP_PROFILE, USER_IMAGE
from tests.compare.containers.pods import VIEW, container, mount, refused, scenario, views, warning
from tests.compare.suite import Scenario

_SELINUX = {"user": "system_u", "role": "system_r", "type": "spc_t", "level": "s0:c1,c2"}
_WINDOWS = {"runAsUserName": "app", "hostProcess": False, "gmsaCredentialSpecName": "a", "gmsaCredentialSpec": "{}"}
_IN_BOTH_CONTEXTS = {
    "user": {"runAsUser": 1234},
    "known-user": {"runAsUser": 1000},
    "user-and-group": {"runAsUser": 1000, "runAsGroup": 3000, "runAsNonRoot": True},
    "group": {"runAsGroup": 3000},
    "seccomp-default": {"seccompProfile": {"type": "RuntimeDefault"}},
    "seccomp-local": {"seccompProfile": {"type": "Localhost", "localhostProfile": SECCOMP_PROFILE}},
    "other-systems": {
        "seLinuxOptions": _SELINUX,
        "windowsOptions": _WINDOWS,
        "appArmorProfile": {"type": "Unconfined"},
    },
}
_CONTAINER_CONTEXTS = {
    "privileged": {"privileged": True, "seccompProfile": {"type": "RuntimeDefault"}},
    "privileged-user": {"privileged": True, "runAsUser": 1000, "readOnlyRootFilesystem": True},
    "capabilities": {"capabilities": {"add": ["NET_ADMIN", "sys_ptrace"], "drop": ["CHOWN"]}},
    "drop-all": {"capabilities": {"add": ["NET_BIND_SERVICE"], "drop": ["ALL"]}, "allowPrivilegeEscalation": False},
    "escalation": {"allowPrivilegeEscalation": True, "procMount": "Default", "privileged": False},
    "read-only-root": {"readOnlyRootFilesystem": True},
}


def _security() -> Iterator[Scenario]:
    for name, context in _IN_BOTH_CONTEXTS.items():
        steps = [{"starts": {}}] if name == "group" else [VIEW]
        yield scenario(f"security/pod/{name}", {"image": USER_IMAGE}, steps=steps, securityContext=context)
    for name, context in {**_IN_BOTH_CONTEXTS, **_CONTAINER_CONTEXTS}.items():
        yield scenario(f"security/container/{name}", {"securityContext": context})
    outer = {"runAsUser": 1, "runAsGroup": 2, "runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}}
    inner = {"runAsUser": 0, "runAsGroup": 0, "runAsNonRoot": False, "seccompProfile": {"type": "Unconfined"}}
    yield scenario("security/overridden", {"securityContext": inner}, securityContext=outer)
    for policy in ("Merge", "Strict"):
        context = {"supplementalGroups": [5, 4, 5], "fsGroup": 4, "supplementalGroupsPolicy": policy}
        yield scenario(f"security/groups/{policy}", {"image": USER_IMAGE}, securityContext=context)
    yield scenario("security/image-user", {"image": USER_IMAGE}, securityContext={"runAsNonRoot": True})
    yield scenario("security/image-user-name", {"image": NAMED_USER_IMAGE}, os={"name": "linux"})
    yield scenario("security/selinux-policy", securityContext={"seLinuxChangePolicy": "Recursive"})
    for name, main in {
        "root-image": {},
        "root-user": {"securityContext": {"runAsUser": 0}},
        "user-name": {"image": NAMED_USER_IMAGE},
    }.items():
        yield refused(f"security/non-root/{name}", main, securityContext={"runAsNonRoot": True})
    absent = {"seccompProfile": {"type": "Localhost", "localhostProfile": "absent.json"}}
    yield refused("security/seccomp-absent", {"securityContext": absent})
    for name, sysctls in {
        "safe": {"kernel.shm_rmid_forced": "1", "net.ipv4.ip_local_port_range": "2000 3000"},
        "slashes": {"net/ipv4/tcp_keepalive_time": "99", "net.ipv4.ip_unprivileged_port_start": "80"},
        "allowed": {"net.core.somaxconn": "77", "kernel.msgmax": "4096"},
    }.items():
        files = " ".join(f"/proc/sys/{key.replace('.', '/')}" for key in sysctls)
        context = {"sysctls": [{"name": key, "value": value} for key, value in sysctls.items()]}
        yield scenario(
            f"security/sysctls/{name}", steps=[VIEW, {"exec": {"command": f"cat {files}"}}], securityContext=context
        )
    forbidden = {"sysctls": [{"name": "net.ipv4.tcp_sack", "value": "0"}]}
    yield refused("security/sysctls/forbidden", reason="SysctlForbidden", securityContext=forbidden)


def _from(name: str, source: str, /, **reference: object) -> Object:
    return {"name": name, "valueFrom": {source: reference}}


def _service(name: str, **spec: object) -> Object:
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}


def _environment() -> Iterator[Scenario]:
    texts = ("$(A)", "$$(A)", "$$$(A)", "$(LATER)", "$(A", "$", "a$b", "$()", "$(A)$(A)", "$(x$(A))", "$($$", "$a$(A)")
    env = [{"name": "A", "value": "1"}, *({"name": f"V{i}", "value": text} for i, text in enumerate(texts))]
    env += [{"name": "LATER", "value": "$$(A)"}, {"name": "A", "value": "$(A)2"}, {"name": "odd.name-1 !"}]
    env += [{"name": name, "value": "set"} for name in ("HOME", "HOSTNAME")]
    command = {"command": ["sh", "-c", "sleep 1000; true", "$(A)"], "args": [*texts, "", "$(PATH)"]}
    yield scenario("environment/expansion", {"env": env, **command})
    sources = [
        {"configMapRef": {"name": "settings"}},
        {"secretRef": {"name": "keys"}, "prefix": "1."},
        {"configMapRef": {"name": "settings"}, "prefix": "P_"},
        {"configMapRef": {"name": "absent", "optional": True}},
        {"secretRef": {"name": "absent", "optional": True}},
    ]
    yield scenario("environment/sources", {"envFrom": sources, "env": [{"name": "LEVEL", "value": "<$(LEVEL)>"}]})
    keys = [
        _from("CONFIG", "configMapKeyRef", name="settings", key="LEVEL"),
        _from("EMPTY", "configMapKeyRef", name="settings", key="EMPTY"),
        _from("BINARY", "configMapKeyRef", name="settings", key="binary", optional=True),
        _from("SECRET", "secretKeyRef", name="keys", key="PASSWORD"),
        _from("NO_KEY", "secretKeyRef", name="keys", key="absent", optional=True),
        _from("NO_OBJECT", "configMapKeyRef", name="absent", key="a", optional=True),
        {"name": "USES", "value": "$(CONFIG) $(NO_KEY)"},
    ]
    yield scenario("environment/keys", {"env": keys})
    for name, main in {
        "config-map": {"envFrom": [{"configMapRef": {"name": "absent"}}]},
        "secret": {"env": [_from("A", "secretKeyRef", name="absent", key="a")]},
        "config-map-key": {"env": [_from("A", "configMapKeyRef", name="settings", key="binary")]},
        "secret-key": {"env": [_from("A", "secretKeyRef", name="keys", key="absent")]},
        "container": {"env": [_from("A", "resourceFieldRef", containerName="absent", resource="limits.cpu")]},
    }.items():
        yield refused(f"environment/missing/{name}", main)
    paths = (
        "metadata.name", "metadata.namespace", "metadata.uid", "metadata.labels['app']", "metadata.annotations['a/b']",
        "spec.nodeName", "spec.serviceAccountName", "status.hostIP", "status.hostIPs", "status.podIP", "status.podIPs",
    )  # fmt: skip
    fields = {"env": [_from(f"F{i}", "fieldRef", apiVersion="v1", fieldPath=path) for i, path in enumerate(paths)]}
    metadata = {"labels": {"app": "web"}, "annotations": {"a/b": "x\ny"}}
    yield scenario("environment/fields", fields, metadata=metadata)
    yield scenario("environment/fields-host-network", fields, hostNetwork=True)
    writer = container("init", command=["sh", "-c", "printf \"# note\\nA='1 2'\\n\" > /v/env"])
    variables = [_from(key, "fileKeyRef", volumeName="v", path="env", key=key, optional=key == "B") for key in "AB"]
    yield scenario(
        "environment/file",
        {"env": variables},
        initContainers=[{**writer, "volumeMounts": [mount("v", "/v")]}],
        volumes=[{"name": "v", "emptyDir": {}}],
    )
    ports = [{"name": "dns-udp", "port": 53, "protocol": "UDP"}, {"name": "web", "port": 80}]
    services = [
        _service("my-app", clusterIP="10.96.7.7", ports=ports),
        _service("headless", clusterIP="None", ports=ports),
        _service("external", type="ExternalName", externalName="app.test"),
    ]
    overriding = [{"name": "MY_APP_PORT", "value": "own"}, {"name": "URL", "value": "$(MY_APP_SERVICE_HOST)"}]
    # The container waits for a ConfigMap, so that the kubelet has seen the Services when it starts.
    late = {"create": {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "late"}}}
    main = {"env": overriding, "volumeMounts": [mount("v", "/v")]}
    for links in (True, False):
        services[0] = _service("my-app", clusterIP=f"10.96.7.{7 + links}", ports=ports)
        yield scenario(
            f"environment/service-links-{str(links).lower()}",
            main,
            objects=list(services),
            steps=[warning("FailedMount"), late, VIEW],
            volumes=[{"name": "v", "configMap": {"name": "late"}}],
            enableServiceLinks=links,
        )


def _commands() -> Iterator[Scenario]:
    for name, main in {
        "of-image": {"command": []},
        "arguments": {"command": [], "args": ["2000"]},
        "command": {"command": ["sleep", "3000"], "workingDir": "/new/directory"},
    }.items():
        yield scenario(f"command/{name}", {"image": USER_IMAGE, **main})
    for stdin, tty in ((True, False), (False, True), (True, True)):
        main = {"stdin": stdin, "stdinOnce": stdin and not tty, "tty": tty}
        yield scenario("command/" + "-".join(name for name, is_set in main.items() if is_set), main)


def _names() -> Iterator[Scenario]:
    steps = [VIEW, {"exec": {"command": ["hostname"]}}]
    aliases = [
        {"ip": "127.0.0.2", "hostnames": ["a.test", "b"]},
        {"ip": "::1", "hostnames": ["c"]},
        {"ip": "127.0.0.3"},
    ]
    for name, spec in {
        "hostname": {"hostname": "db-0"},
        "subdomain": {"hostname": "db-0", "subdomain": "db"},
        "fqdn": {"subdomain": "db", "setHostnameAsFQDN": True},
        "fqdn-without-subdomain": {"setHostnameAsFQDN": True},
        "override": {"hostname": "db-0", "subdomain": "db", "hostnameOverride": "other.name.test"},
        "aliases": {"hostAliases": aliases},
    }.items():
        yield scenario(f"names/{name}", steps=steps, **spec)
    yield scenario("names/long", metadata={"name": "a" * 61 + "--tail"})
    yield scenario("names/host-network", hostNetwork=True, hostname="db-0", subdomain="db", hostAliases=aliases)
    too_long = {"hostname": "h" * 40, "subdomain": "db", "setHostnameAsFQDN": True}
    yield refused("names/fqdn-too-long", reason="FailedCreatePodSandBox", **too_long)
    options = [{"name": "ndots", "value": "2"}, {"name": "edns0"}, {"name": "timeout", "value": ""}]
    config = {"nameservers": ["127.0.0.53"], "searches": ["corp.test.", "cluster.local"], "options": options}
    for policy, host in itertools.product(("ClusterFirst", "ClusterFirstWithHostNet", "Default"), (False, True)):
        yield scenario(f"dns/{policy}/{'host' if host else 'pod'}-network", dnsPolicy=policy, hostNetwork=host)
    for policy in ("ClusterFirst", "Default", "None"):
        yield scenario(f"dns/{policy}/config", dnsPolicy=policy, dnsConfig=config)
    for name, excessive in {
        "servers": {"nameservers": [f"127.0.1.{n}" for n in (1, 2, 3)]},
        "searches": {"searches": [f"d{n}.test" for n in range(32)]},
        "characters": {
            "searches": [f"{'x' * 60}.{'y' * 60}.{'z' * 60}.d{n}" for n in range(10)] + ["w" * 60 + "." + "v" * 60]
        },
    }.items():
        yield scenario(f"dns/too-many-{name}", steps=[VIEW, warning("DNSConfigForming")], dnsConfig=excessive)


def _namespaces() -> Iterator[Scenario]:
    for field in ("hostPID", "hostIPC", "shareProcessNamespace"):
        yield scenario(f"namespaces/{field}", **{field: True})
    # Debian 12's runc cannot map the IDs of mounts, so this Pod must not start.
    yield scenario("namespaces/users", steps=[{"starts": {}}], hostUsers=False)
    ports = [{"name": "web", "containerPort": 8080, "protocol": "TCP"}]
    yield scenario(
        "namespaces/two-containers", {"ports": ports}, others=[container("other")], steps=views("main", "other")
    )
    debugger = container("debug", image=USER_IMAGE, targetContainerName="main", volumeMounts=[mount("v", "/v")])
    add = {"patch": {"subresource": "ephemeralcontainers", "body": {"spec": {"ephemeralContainers": [debugger]}}}}
    volumes = [{"name": "v", "configMap": {"name": "settings"}}]
    yield scenario("namespaces/ephemeral", steps=[VIEW, add, *views("debug")], volumes=volumes)
    runtime = {"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass", "metadata": {"name": "$NAMESPACE"}}
    overhead = {"cpu": "30m", "memory": "8Mi"}
    runtime |= {"handler": "runc", "overhead": {"podFixed": overhead}}
    limits = {"resources": {"limits": {"cpu": "50m", "memory": "32Mi"}}}
    for name, main in (("limits", limits), ("best-effort", {})):
        yield scenario(
            f"resources/overhead-{name}", main, objects=[runtime], runtimeClassName="$NAMESPACE", overhead=overhead
        )


def _resources() -> Iterator[Scenario]:
    env = [
        _from(f"{kind}_{name}", "resourceFieldRef", resource=f"{kind}.{name}", divisor=divisor)
        for kind in ("requests", "limits")
        for name, divisor in (("cpu", "1m"), ("memory", "1"), ("ephemeral-storage", "1"), ("hugepages-2Mi", "1Mi"))
    ]
    small, large = {"cpu": "20m", "memory": "16Mi"}, {"cpu": "60m", "memory": "50M"}
    for name, resources in {
        "none": {},
        "requests": {"requests": small},
        "guaranteed": {"limits": {**large, "ephemeral-storage": "10Mi"}},
        "burstable": {"requests": small, "limits": large},
        "memory-only": {"limits": {"memory": "32Mi"}},
        "zero": {"requests": {"cpu": "0", "memory": "0"}, "limits": {"cpu": "500m"}},
        "tiny": {"requests": {"cpu": "1m"}, "limits": {"cpu": "2500m"}},
    }.items():
        yield scenario(f"resources/{name}", {"resources": resources, "env": env})
    yield scenario("resources/pod-level", {"env": env}, resources={"requests": small, "limits": large})
    yield scenario(
        "resources/pod-and-container", {"env": env, "resources": {"limits": small}}, resources={"limits": large}
    )
    limited = {"resources": {"limits": small}}
    yield scenario("resources/partial-limits", limited, others=[container("other")])
    init = container("init", command=["true"], resources={"limits": large})
    sidecar = container("sidecar", restartPolicy="Always", **limited)
    other = {"env": [_from("INIT", "resourceFieldRef", containerName="init", resource="limits.memory", divisor="1Mi")]}
    yield scenario(
        "resources/init", {**limited, **other}, initContainers=[sidecar, init], steps=views("main", "sidecar")
    )
    yield scenario("resources/critical", priorityClassName="system-node-critical")


def scenarios() -> Iterator[Scenario]:
    for group in (_environment, _security, _commands, _names, _namespaces, _resources):
        yield from group()
