"""Objects with which a tenant who has only the `edit` role could harm other tenants or the cluster's services."""

from typing import Any

from tests.machines.conftest import WEB

Object = dict[str, Any]

VICTIM_HOST = "shop.test"
_NGINX = "nginx.ingress.kubernetes.io"


def named(api_version: str, kind: str, name: str, spec: Object, **metadata: Any) -> Object:
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name, **metadata}, "spec": spec}


def container(script: str, **more: Any) -> Object:
    """Return a container that the `restricted` Pod Security level admits."""
    return {
        "name": "main",
        "image": WEB,
        "command": ["sh", "-c", script],
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
        **more,
    }


def pod_spec(main: Object, *, first: str = "", **more: Any) -> Object:
    return {
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": 1,
        "securityContext": {
            "runAsNonRoot": True,
            "runAsUser": 1000,
            "fsGroup": 1000,
            "seccompProfile": {"type": "RuntimeDefault"},
        },
        "initContainers": [container(first, name="first")] if first else [],
        "containers": [main],
        "volumes": [{"name": "data", "emptyDir": {}}],
        **more,
    }


def web_server(text: str) -> Object:
    pages = f"mkdir -p admin login; for page in . admin login; do echo {text} > $page/index.html; done"
    return container(f"cd /data; {pages}; exec busybox httpd -f -p 8080")


def service(name: str, **spec: Any) -> Object:
    return named(
        "v1", "Service", name, {"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": 8080}], **spec}
    )


def ingress(name: str, host: str, path: str = "/", path_type: str = "Prefix", **annotations: str) -> Object:
    route = {"path": path, "pathType": path_type, "backend": {"service": {"name": "web", "port": {"number": 80}}}}
    return named(
        "networking.k8s.io/v1",
        "Ingress",
        name,
        {"rules": [{"host": host, "http": {"paths": [route]}}]},
        annotations={f"{_NGINX}/{key.replace('_', '-')}": value for key, value in annotations.items()},
    )


def claim(name: str, **spec: Any) -> Object:
    size = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Mi"}}}
    return named("v1", "PersistentVolumeClaim", name, {**size, **spec})


def claim_volume(name: str) -> list[Object]:
    return [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]


def ingress_cases() -> list[Object]:
    slow_hash = "user:$2y$16$" + "abcdefghijklmnopqrstuu" + "A" * 31
    # Without a limit, HAProxy would cut this map line and read the rest as a key for the victim's host.
    long_path = "/" + "a" * (16383 - len("long.test|ingress/")) + f"{VICTIM_HOST}|ingress/login/"
    return [
        ingress("zone", "zone.test", whitelist_source_range="fd00::1%x" + "\n  injected" * 12),
        ingress("secret-name", "secret.test", auth_type="basic", auth_secret="100%"),
        {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "slow"}, "stringData": {"auth": slow_hash}},
        ingress("slow-password", "slow.test", auth_type="basic", auth_secret="slow"),
        ingress("other-host", VICTIM_HOST, "/login"),
        ingress("canary", VICTIM_HOST, canary="true", canary_weight="100"),
        ingress("loopback", "loopback.test", auth_url="http://127.0.0.1:10248/healthz"),
        ingress("long-path", "long.test", long_path, "Exact", proxy_read_timeout="7"),
    ]


def pod_cases() -> list[Object]:
    doubling = [{"name": "A0", "value": "x"}, *({"name": f"A{n + 1}", "value": f"$(A{n})$(A{n})"} for n in range(28))]
    from_file = [{"name": "A", "valueFrom": {"fileKeyRef": {"volumeName": "data", "path": "env", "key": "A"}}}]
    on_fifo = container(
        "true", terminationMessagePath="/last", volumeMounts=[{"name": "data", "mountPath": "/last", "subPath": "fifo"}]
    )
    page = "cd /data; yes '<a>' | head -c 2000000 | gzip > page.html.gz; touch page.html; exec busybox httpd -f -p 8080"
    specs = {
        "deep": pod_spec(container("cd /data; path=d; for _ in $(seq 1100); do path=$path/d; done; mkdir -p $path")),
        "blanks": pod_spec(container("true", env=from_file), first="printf '%30000sx' '' > /data/env"),
        "doubling": pod_spec(container("true", env=doubling)),
        "colons": pod_spec(container("true", image=":" * 10_000, imagePullPolicy="Never")),
        "page": pod_spec(container(page)),
        **{f"fifo-{number}": pod_spec(on_fifo, first="mkfifo /data/fifo") for number in range(6)},
    }
    return [named("v1", "Pod", name, spec, labels={"hostile": "yes"}) for name, spec in specs.items()]


def controller_cases() -> list[Object]:
    unschedulable = pod_spec(container("true"), nodeSelector={"no": "node"})
    template = {"metadata": {"labels": {"app": "many"}}, "spec": unschedulable}
    indexed = {"completions": 5_000_000, "parallelism": 1, "completionMode": "Indexed", "template": template}
    stateful = {
        "replicas": 200_000,
        "podManagementPolicy": "Parallel",
        "selector": {"matchLabels": {"app": "many"}},
        "template": {**template, "spec": {**unschedulable, "restartPolicy": "Always"}},
    }
    job = {"spec": {"template": template}}
    return [
        named(
            "batch/v1", "Job", "indexes", {**indexed, "successPolicy": {"rules": [{"succeededIndexes": "0-4999999"}]}}
        ),
        named("apps/v1", "StatefulSet", "many", stateful),
        named("batch/v1", "CronJob", "soon", {"schedule": "@every soon", "jobTemplate": job}),
        named("batch/v1", "CronJob", "never", {"schedule": "@every 9999999999999h", "jobTemplate": job}),
    ]


def service_cases(node_address: str) -> list[Object]:
    def ports(count: int) -> list[Object]:
        return [{"name": f"p{number}", "port": 1000 + number, "targetPort": 8080} for number in range(count)]

    network = node_address.rpartition(".")[0]
    owner = {"apiVersion": "none.example/v1", "kind": "Gateway", "name": "invented", "uid": "1"}
    node_port = {"type": "NodePort", "ports": [{"name": "p", "port": 80, "targetPort": 10256}]}
    return [
        service("external", externalIPs=[node_address]),
        service("product", externalIPs=[f"{network}.{number}" for number in range(100, 250)], ports=ports(200)),
        service("affinity", sessionAffinity="ClientIP", ports=ports(2000)),
        service("long", ports=[{"name": "p" * 63, "port": 80}]),
        named("v1", "Service", "gateway", node_port, labels={"hanse.io/gateway": ""}, ownerReferences=[owner]),
    ]


def volume_cases(victim_volume: str) -> list[Object]:
    forged = claim("forged", volumeName=victim_volume)
    forged["metadata"]["annotations"] = {"pv.kubernetes.io/bind-completed": "yes"}
    return [
        forged,
        claim("clone", dataSource={"kind": "PersistentVolumeClaim", "name": "forged"}),
        named(
            "snapshot.storage.k8s.io/v1", "VolumeSnapshot", "copy", {"source": {"persistentVolumeClaimName": "forged"}}
        ),
        named("v1", "Pod", "reader", pod_spec(container("cat /data/*"), volumes=claim_volume("clone"))),
    ]
