"""Manifests of small web applications, which a test varies."""

import json
from typing import Any

from tests.machines.conftest import WEB

Object = dict[str, Any]
SERVE = "exec catatonit -- httpd -f -p 80 -h /www"
DATA = "/www/data"
"""Where a Pod mounts its claim. The web server serves the files."""


def listed(*objects: Object) -> str:
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})


def named(version: str, kind: str, name: str, **fields: Any) -> Object:
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **fields}


def template(name: str, script: str = SERVE, pod: Object | None = None, **container: Any) -> Object:
    main = {"name": "main", "image": WEB, "command": ["sh", "-c", script], **container}
    spec = {"containers": [main], "terminationGracePeriodSeconds": 5, **(pod or {})}
    return {"metadata": {"labels": {"app": name}}, "spec": spec}


def workload(kind: str, name: str, spec: Object | None = None, **container: Any) -> Object:
    """Return a workload with the fields of `spec`. `template` gets the other arguments."""
    common = {"selector": {"matchLabels": {"app": name}}, "template": template(name, **container)}
    return named("apps/v1", kind, name, spec=common | (spec or {}))


def deployment(name: str = "web", spec: Object | None = None, **container: Any) -> Object:
    return workload("Deployment", name, spec, **container)


def stateful_set(name: str = "web", size: str = "32Mi", claim: Object | None = None, **container: Any) -> Object:
    """Return a StatefulSet whose claims are called `data-NAME-ORDINAL`."""
    spec = {"storageClassName": "local", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}
    spec |= claim or {}
    claims = {"volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": spec}]}
    return workload("StatefulSet", name, claims, volumeMounts=[{"name": "data", "mountPath": DATA}], **container)


def _job_spec(name: str, script: str) -> Object:
    return {"backoffLimit": 0, "template": template(name, script, {"restartPolicy": "Never"})}


def job(name: str, script: str) -> Object:
    return named("batch/v1", "Job", name, spec=_job_spec(name, script))


def cron_job(name: str, script: str, schedule: str = "* * * * *", **spec: int) -> Object:
    return named(
        "batch/v1",
        "CronJob",
        name,
        spec={"schedule": schedule, "jobTemplate": {"spec": _job_spec(name, script)}, **spec},
    )


def service(name: str = "web", port: int = 80) -> Object:
    return named("v1", "Service", name, spec={"selector": {"app": name}, "ports": [{"port": port, "targetPort": 80}]})


def ingress(host: str, name: str = "web") -> Object:
    """Return an Ingress for port 80 of the Service with its name."""
    path = {"path": "/", "pathType": "Prefix", "backend": {"service": {"name": name, "port": {"number": 80}}}}
    return named("networking.k8s.io/v1", "Ingress", name, spec={"rules": [{"host": host, "http": {"paths": [path]}}]})


def http_probe(path: str = "/", **settings: int) -> Object:
    return {"httpGet": {"path": path, "port": 80}, "periodSeconds": 5, "timeoutSeconds": 10, **settings}


def on_node(node: str) -> Object:
    return {"nodeSelector": {"kubernetes.io/hostname": node}}
