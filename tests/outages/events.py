"""What happens to an application: ordinary work, and faults with the cause that its problem must name."""

import asyncio
from collections.abc import Awaitable, Callable, Collection
from typing import NamedTuple

from cluster.api.pod_security import ENFORCE
from cluster.machinery.objects import Object
from tests.outages.applications import CLAIM_SPEC, KINDS, ROLLING, SCALING, Application, pod_spec, probe
from tests.outages.cluster import WORKERS
from tests.outages.nodes import CPUS

Step = Callable[[Application], Awaitable[object]]
_CONTROLLED = tuple(kind for kind in KINDS if kind != "Pod")
_WEBHOOKS = "validatingwebhookconfigurations.admissionregistration.k8s.io"


def updating(tag: str = "good", container: Object | None = None, **fields: object) -> Step:
    return lambda app: app.update(pod_spec(tag, container, **fields))


def creating(plural: str, name: str, **fields: object) -> Step:
    return lambda app: app.create(plural, name, **fields)


def deleting(plural: str, name: str) -> Step:
    return lambda app: app.delete(plural, name)


def in_turn(*steps: Step) -> Step:
    async def run(app: Application) -> None:
        for step in steps:
            await step(app)
            await asyncio.sleep(2)

    return run


def behaving(behavior: str) -> Step:
    async def change(app: Application) -> None:
        app.cluster.overrides[app.namespace] = behavior

    return change


async def _stop_for_a_while(app: Application) -> None:
    replicas = app.replicas
    await app.scale(0)
    await asyncio.sleep(100)
    await app.scale(replicas)


async def _pause_a_rollout(app: Application) -> None:
    await app.patch(KINDS[app.kind], app.name, {"spec": {"paused": True}})
    await app.update(pod_spec("paused"))
    await asyncio.sleep(200)
    await app.patch(KINDS[app.kind], app.name, {"spec": {"paused": False}})


async def _add_a_client_and_its_database(app: Application) -> None:
    both = [Application(app.cluster, app.namespace, "Deployment", 1, name) for name in ("client", "slow")]
    for each in both:
        await each.install(pod_spec(each.name))
    for each in both:
        await each.wait_whole()
    for each in both:  # a fault would hit them too
        await each.delete(KINDS[each.kind], each.name)


_AVOIDS_ITSELF = {
    "podAntiAffinity": {
        "requiredDuringSchedulingIgnoredDuringExecution": [
            {"topologyKey": "kubernetes.io/os", "labelSelector": {"matchLabels": {"app": "app"}}}
        ]
    }
}
_FINISHING = pod_spec("done", {"readinessProbe": None, "livenessProbe": None}, restartPolicy="Never")

HARMLESS: dict[str, tuple[Collection[str], Step]] = {
    "rollout": (KINDS, updating("next")),
    "large image": (KINDS, updating("large")),
    "slow start": (KINDS, updating("slow")),
    "startup probe": (KINDS, updating("slow-2", {"startupProbe": probe("live", failureThreshold=30)})),
    "slow end": (KINDS, in_turn(updating("stubborn", terminationGracePeriodSeconds=90), Application.wait_whole)),
    "deleted Pods": (_CONTROLLED, Application.delete_pods),
    "more replicas": (SCALING, lambda app: app.scale(app.replicas + 1)),
    "no replicas": (SCALING, _stop_for_a_while),
    "paused rollout": (("Deployment", "Recreate"), _pause_a_rollout),
    "chart with a database": (KINDS, _add_a_client_and_its_database),
    "Job": (KINDS, creating("jobs.batch", "once", spec={"template": {"spec": _FINISHING}})),
    "suspended Job": (KINDS, creating("jobs.batch", "later", spec={"suspend": True, "template": {"spec": _FINISHING}})),
    "unused claim": (KINDS, creating("persistentvolumeclaims", "spare", spec=CLAIM_SPEC)),
}


class Fault(NamedTuple):
    cause: str
    inject: Step
    repair: Step = updating("repaired")
    """What the operator does if the problem's command only shows the evidence."""
    kinds: Collection[str] = tuple(KINDS)
    unnoticed: float = 0.0
    """Seconds for which it cannot be told from a normal start, or the application still serves."""


async def _fill_quota(app: Application) -> None:
    await app.create("resourcequotas", "small", spec={"hard": {"pods": "0", "requests.cpu": "5m"}})


async def _add_dead_webhook(app: Application) -> None:
    webhook = {
        "name": f"{app.namespace}.example.com",
        "clientConfig": {"service": {"namespace": app.namespace, "name": "removed"}},
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": app.namespace}},
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}],
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
    }
    await app.create(_WEBHOOKS, app.namespace, webhooks=[webhook])


async def _crowd(app: Application) -> None:
    await app.update(pod_spec(affinity=_AVOIDS_ITSELF))
    await app.scale(max(app.replicas, 2))


async def _share_a_port(app: Application) -> None:
    port = 8000 + int(app.namespace.rpartition("-")[2])
    await app.update(pod_spec(container={"ports": [{"name": "http", "containerPort": 80, "hostPort": port}]}))
    await app.scale(len(WORKERS) + 1)


def _mounting(**source: Object) -> Step:
    return updating(volumes=[{"name": "files", **source}])


def _with_claim(size: str, storage_class: str = "local") -> Step:
    spec = {**CLAIM_SPEC, "resources": {"requests": {"storage": size}}, "storageClassName": storage_class}
    claim = creating("persistentvolumeclaims", "files", spec=spec)
    return in_turn(claim, _mounting(persistentVolumeClaim={"claimName": "files"}))


def _restricting(app: Application) -> Awaitable[None]:
    return app.patch("namespaces", app.namespace, {"metadata": {"labels": {ENFORCE: "restricted"}}})


_WITHOUT_CLAIM = in_turn(updating("repaired"), deleting("persistentvolumeclaims", "files"))
_PASSWORD = {"env": [{"name": "PASSWORD", "valueFrom": {"secretKeyRef": {"name": "login", "key": "password"}}}]}
_TOO_SMALL = {"limits": [{"type": "Container", "max": {"cpu": "1m"}}]}
_TOO_LARGE = {"limits": [{"type": "Pod", "min": {"cpu": "1"}}]}
_INIT = [{"name": "prepare", "image": "registry.example/app:crash"}]
_NO_PROBES = {"readinessProbe": None, "livenessProbe": None}
_REPLICATED = tuple(kind for kind in SCALING if kind != "StatefulSet")

FAULTS: dict[str, Fault] = {
    "missing image": Fault("ImagePull", updating("missing")),
    "crash": Fault("CrashLoop", updating("crash")),
    "crash without probes": Fault("CrashLoop", updating("crash", _NO_PROBES)),
    "running Pods crash": Fault("CrashLoop", behaving("crash"), behaving("")),
    "out of memory": Fault("OutOfMemory", updating("oom")),
    "memory leak": Fault("OutOfMemory", behaving("leak"), behaving(""), unnoticed=600),
    "failing init container": Fault("InitContainer", updating(initContainers=_INIT)),
    "running Pods hang": Fault("LivenessProbe", behaving("hung"), behaving(""), unnoticed=140),
    "running Pods are unready": Fault("ReadinessProbe", behaving("unready"), behaving("")),
    "wrong readiness probe": Fault("ReadinessProbe", updating("unready"), unnoticed=130),
    "wrong startup probe": Fault("StartupProbe", updating("hung", {"startupProbe": probe("live")})),
    "missing Secret": Fault("MissingSecret", _mounting(secret={"secretName": "tls"}), creating("secrets", "tls")),
    "missing ConfigMap": Fault(
        "MissingConfigMap", _mounting(configMap={"name": "conf"}), creating("configmaps", "conf")
    ),
    "missing key": Fault(
        "MissingKey",
        in_turn(creating("secrets", "login"), updating(container=_PASSWORD)),
        lambda app: app.patch("secrets", "login", {"stringData": {"password": "secret"}}),
    ),
    "missing claim": Fault("MissingClaim", _mounting(persistentVolumeClaim={"claimName": "files"})),
    "missing class": Fault("MissingStorageClass", _with_claim("1Gi", "fast"), _WITHOUT_CLAIM),
    "large claim": Fault("ClaimTooLarge", _with_claim("50Ti"), _WITHOUT_CLAIM),
    "large request": Fault("InsufficientResources", updating(container={"resources": {"requests": {"cpu": CPUS + 1}}})),
    "wrong selector": Fault("NodeSelector", updating(nodeSelector={"disk": "ssd"}), kinds=(*SCALING, "Pod")),
    "on the master": Fault("Taint", updating(nodeSelector={"kubernetes.io/hostname": "master"}), kinds=_REPLICATED),
    "anti-affinity": Fault("AntiAffinity", _crowd, in_turn(updating("repaired"), Application.delete_pods), SCALING),
    "host port": Fault("HostPort", _share_a_port, kinds=SCALING),
    "scheduling gate": Fault(
        "SchedulingGate", updating(schedulingGates=[{"name": "example.com/queue"}]), unnoticed=300
    ),
    "missing scheduler": Fault("NoScheduler", updating(schedulerName="volcano")),
    "no sandbox": Fault("SandboxFailed", in_turn(behaving("no-sandbox"), updating("next")), behaving("")),
    "missing account": Fault("MissingServiceAccount", updating(serviceAccountName="robot"), kinds=_CONTROLLED),
    "missing priority": Fault("MissingPriorityClass", updating(priorityClassName="high"), kinds=_CONTROLLED),
    "full quota": Fault("Quota", in_turn(_fill_quota, Application.delete_pods), kinds=_CONTROLLED),
    "rollout without quota": Fault("Quota", in_turn(_fill_quota, updating("next")), kinds=ROLLING),
    "LimitRange": Fault(
        "LimitRange",
        in_turn(creating("limitranges", "small", spec=_TOO_SMALL), Application.delete_pods),
        deleting("limitranges", "small"),
        _CONTROLLED,
    ),
    "LimitRange for Pods": Fault(
        "LimitRange",
        in_turn(creating("limitranges", "large", spec=_TOO_LARGE), Application.delete_pods),
        deleting("limitranges", "large"),
        _CONTROLLED,
    ),
    "Pod Security": Fault("PodSecurity", in_turn(_restricting, Application.delete_pods), kinds=_CONTROLLED),
    "dead webhook": Fault(
        "WebhookDown",
        in_turn(_add_dead_webhook, Application.delete_pods),
        lambda app: app.delete(_WEBHOOKS, app.namespace),
        _CONTROLLED,
    ),
}
