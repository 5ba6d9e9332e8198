"""The workload controllers of a site, and the operator of the custom resource Database."""

import hashlib
from collections.abc import Iterable

import orjson

from cluster.api.quota import is_terminal
from cluster.api.resources import DEPLOYMENTS, PODS, REPLICA_SETS, Resource, named
from cluster.clock import unix_time, utc_now
from cluster.controller_manager.policy.disruption import BUDGETS, budget_status, needs_scale
from cluster.controller_manager.workloads.replica_set import plan_stand_ins
from cluster.controller_manager.workloads.stand_ins import as_stand_in, replicas_of
from cluster.data.kinds import CLAIMS
from cluster.machinery.labels import selector_of
from cluster.machinery.objects import Object, annotations_of, copy_object, key_of, labels_of, name_of
from cluster.machinery.timestamps import parse_time
from federation.membership.retention.stateful_sets import ordinals_of
from tests.fakes.fake_member import FakeMember
from tests.fakes.member.controllers import JOBS, STATEFUL_SETS
from tests.fakes.virtual_time import stamp
from tests.federations.simulated.data_objects import StoreUser, conditions_with, has_condition, is_deleted, reference

CRON_JOBS = named("cronjobs.batch")
DATABASES = Resource("operator.test", "v1", "databases", "Database", True)
"""For `spec.instances`, its operator creates the Pods NAME-N and their claims data-NAME-N from `spec.pod` and
`spec.storage`. The Database owns both. With `spec.adopts`, it finds its claims by label, as CloudNativePG does."""
PAUSED = "operator.test/paused"
"""An annotation with which a Database has no Pods."""
DATABASE_DEFINITION = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": DATABASES.qualified},
    "spec": {
        "group": DATABASES.group,
        "scope": "Namespaced",
        "names": {"plural": DATABASES.plural, "kind": DATABASES.kind},
        "versions": [
            {
                "name": DATABASES.version,
                "served": True,
                "storage": True,
                "subresources": {"status": {}},
                "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}},
            }
        ],
    },
}
OWNERS = (STATEFUL_SETS, DEPLOYMENTS, REPLICA_SETS, CRON_JOBS, JOBS, DATABASES)
_REVISION, _TEMPLATE_HASH = "controller-revision-hash", "pod-template-hash"


def _hash(template: Object) -> str:
    return hashlib.sha256(orjson.dumps(template, option=orjson.OPT_SORT_KEYS)).hexdigest()[:8]


def _count_ready(pods: Iterable[Object]) -> int:
    return sum(has_condition(pod, "Ready") and not is_deleted(pod) for pod in pods)


def _counts(workload: Object, replicas: int, ready: int) -> Object:
    counts = {"replicas": replicas, "readyReplicas": ready, "availableReplicas": ready}
    return {"observedGeneration": workload["metadata"]["generation"], **counts}


def _volume(name: str, claim: str) -> Object:
    return {"name": name, "persistentVolumeClaim": {"claimName": claim}}


class Workloads(StoreUser):
    """A changed template replaces all Pods together."""

    def __init__(self, member: FakeMember) -> None:
        super().__init__(member)
        self._numbers = 0

    def reconcile(self) -> None:
        controllers = (
            self._stateful_set,
            self._deployment,
            self._replica_set,
            self._cron_job,
            self._job,
            self._operate,
        )
        for kind, controller in zip(OWNERS, controllers, strict=True):
            for workload in self._member.objects(kind):
                if not is_deleted(workload) and (status := controller(workload)):
                    self.change(kind, workload, "status", **status)
        for budget in self._member.objects(BUDGETS):
            self.change(BUDGETS, budget, "status", **self._budget(budget))

    def _budget(self, budget: Object) -> Object:
        namespace, selector = budget["metadata"]["namespace"], selector_of(budget["spec"]["selector"])
        pods = [pod for pod in self._member.objects(PODS, namespace) if selector.matches(labels_of(pod))]
        uids = {owner["uid"] for pod in pods for owner in pod["metadata"].get("ownerReferences") or ()}
        owners = [obj for kind in OWNERS for obj in self._member.objects(kind, namespace)]
        specs = [owner["spec"] for owner in owners if owner["metadata"]["uid"] in uids]
        wanted = sum(spec.get("replicas", spec.get("instances", 0)) for spec in specs)
        return budget_status(budget, pods, wanted if needs_scale(budget) else len(pods), utc_now())

    def _owned(self, kind: Resource, owner: Object) -> list[Object]:
        uid = owner["metadata"]["uid"].encode()
        listed = self._store.objects(kind, owner["metadata"]["namespace"])
        return [stored.decode(kind) for stored in listed if uid in stored.body]

    def _create_owned(self, kind: Resource, owner: Object, name: str, template: Object, **labels: str) -> Object:
        template = copy_object(template)
        metadata = {**template.get("metadata", {}), "name": name, "namespace": owner["metadata"]["namespace"]}
        metadata |= {"labels": {**metadata.get("labels", {}), **labels}, "ownerReferences": [reference(owner)]}
        return self.create(kind, metadata, spec=template["spec"])

    def _add_pod(self, owner: Object, lost: Object | None = None) -> None:
        self._numbers += 1
        template = as_stand_in(owner["spec"]["template"], lost) if lost else owner["spec"]["template"]
        self._create_owned(PODS, owner, f"{name_of(owner)}-{self._numbers:05}", template)

    def _stateful_set(self, workload: Object) -> Object:
        spec, (namespace, name) = workload["spec"], key_of(workload)
        policy, templates = spec.get("persistentVolumeClaimRetentionPolicy") or {}, spec.get("volumeClaimTemplates", ())
        pods = {int(name_of(pod).rpartition("-")[2]): pod for pod in self._owned(PODS, workload)}
        revision = f"{name}-{_hash(spec['template'])}"
        for ordinal in sorted({*(wanted := ordinals_of(workload)), *pods}):
            pod = pods.get(ordinal)
            claims = {name_of(entry): f"{name_of(entry)}-{name}-{ordinal}" for entry in templates}
            owners = [reference(workload)] if policy.get("whenDeleted") == "Delete" else []
            if pod is None:
                pod = self._create_replica(workload, f"{name}-{ordinal}", claims, revision)
            elif ordinal not in wanted:
                owners = [reference(pod)] if policy.get("whenScaled") == "Delete" else owners
                self.delete(PODS, pod)
            elif labels_of(pod).get(_REVISION) != revision:
                self.delete(PODS, pod)
            for claim in claims.values() if pod else ():
                if existing := self._member.get(CLAIMS, claim, namespace):
                    self.change(CLAIMS, existing, "metadata", ownerReferences=owners or None)
        present = self._owned(PODS, workload)
        updated = sum(labels_of(pod).get(_REVISION) == revision and not is_deleted(pod) for pod in present)
        status = {"updatedReplicas": updated, "currentReplicas": updated}
        status |= {"currentRevision": revision, "updateRevision": revision}
        return _counts(workload, len(present), _count_ready(present)) | status

    def _create_replica(self, workload: Object, name: str, claims: dict[str, str], revision: str) -> Object | None:
        spec, namespace = copy_object(workload["spec"]), workload["metadata"]["namespace"]
        if pod := self._member.get(PODS, name, namespace):  # that of an earlier StatefulSet
            if not pod["metadata"].get("ownerReferences") and not is_deleted(pod):
                self.change(PODS, pod, "metadata", ownerReferences=[reference(workload)])
            return None
        for template in spec.get("volumeClaimTemplates", ()):
            metadata = {**template["metadata"], "name": claims[name_of(template)], "namespace": namespace}
            metadata["labels"] = {**metadata.get("labels", {}), **spec["selector"]["matchLabels"]}
            if (claim := self._member.get(CLAIMS, metadata["name"], namespace)) is None:
                self.create(CLAIMS, metadata, spec=template["spec"])
            elif is_deleted(claim):
                return None
        template = spec["template"]
        kept = (volume for volume in template["spec"].get("volumes", ()) if volume["name"] not in claims)
        template["spec"]["volumes"] = [*kept, *map(_volume, claims, claims.values())]
        return self._create_owned(PODS, workload, name, template, **{_REVISION: revision})

    def _deployment(self, workload: Object) -> Object:
        spec, sets = copy_object(workload["spec"]), self._owned(REPLICA_SETS, workload)
        hashed = {_TEMPLATE_HASH: _hash(spec["template"])}
        name = f"{name_of(workload)}-{hashed[_TEMPLATE_HASH]}"
        for replica_set in sets:
            self.change(REPLICA_SETS, replica_set, "spec", replicas=spec["replicas"] * (name_of(replica_set) == name))
        if not self._member.get(REPLICA_SETS, name, workload["metadata"]["namespace"]):
            spec["template"]["metadata"]["labels"] |= hashed
            spec["selector"]["matchLabels"] |= hashed
            template = {"spec": {field: spec[field] for field in ("replicas", "selector", "template")}}
            self._create_owned(REPLICA_SETS, workload, name, template, **spec["template"]["metadata"]["labels"])
        pods = [pod for replica_set in sets for pod in self._owned(PODS, replica_set) if not is_deleted(pod)]
        pods = [each.serving for each in replicas_of(pods)]
        ready, updated = _count_ready(pods), sum(hashed.items() <= labels_of(pod).items() for pod in pods)
        available = conditions_with(workload, "Available", ready >= spec["replicas"], reason="MinimumReplicasAvailable")
        status = {"updatedReplicas": updated, "unavailableReplicas": max(0, spec["replicas"] - ready) or None}
        return _counts(workload, len(pods), ready) | status | {"conditions": available}

    def _replica_set(self, workload: Object) -> Object:
        replicas = replicas_of([pod for pod in self._owned(PODS, workload) if not is_deleted(pod)])
        plan = plan_stand_ins(replicas[: (wanted := workload["spec"]["replicas"])])
        for pod in (*plan.delete, *(pod for each in replicas[wanted:] for pod in (each.pod, *each.stand_ins))):
            self.delete(PODS, pod)
        for lost in (*plan.lost, *[None] * (wanted - len(replicas))):
            self._add_pod(workload, lost)
        return _counts(workload, wanted, _count_ready(each.serving for each in replicas[:wanted]))

    def _cron_job(self, workload: Object) -> Object:
        """The schedule is `*/N * * * *`, and Jobs do not overlap."""
        period = 60 * int(workload["spec"]["schedule"].split()[0].partition("/")[2] or 1)
        last = workload["status"].get("lastScheduleTime") or workload["metadata"]["creationTimestamp"]
        due, jobs = int(unix_time() // period * period), self._owned(JOBS, workload)
        if workload["spec"].get("suspend") or due <= parse_time(last).timestamp():
            return {}
        if not all(has_condition(job, "Complete") for job in jobs):
            return {}
        for job in jobs:
            self.delete(JOBS, job)
        self._create_owned(JOBS, workload, f"{name_of(workload)}-{due // 60}", workload["spec"]["jobTemplate"])
        return {"lastScheduleTime": stamp()}

    def _job(self, job: Object) -> Object:
        """It needs one completion."""
        if has_condition(job, "Complete"):
            return {}
        pods, is_suspended = self._owned(PODS, job), job["spec"].get("suspend")
        if any(pod["status"].get("phase") == "Succeeded" for pod in pods):
            met = {"status": {"conditions": conditions_with(job, "SuccessCriteriaMet", True)}}
            conditions = conditions_with(met, "Complete", True)
            return {"active": None, "succeeded": 1, "completionTime": stamp(), "conditions": conditions}
        active = [pod for pod in pods if not is_deleted(pod) and not is_terminal(pod)]
        for pod in active if is_suspended else ():
            self.delete(PODS, pod)
        if not active and not is_suspended:
            self._add_pod(job)
        return {"active": None} if is_suspended else {"active": 1, "startTime": job["status"].get("startTime", stamp())}

    def _adopted_instances(self, database: Object) -> list[str]:
        """Return an instance for each owned claim. Only a new Database adopts the unowned ones with its label."""
        namespace, name = key_of(database)
        for claim in () if database.get("status") else self._member.objects(CLAIMS, namespace):
            if labels_of(claim).get("app") == name and not claim["metadata"].get("ownerReferences"):
                self.change(CLAIMS, claim, "metadata", ownerReferences=[reference(database)])
        claims = (claim for claim in self._owned(CLAIMS, database) if not is_deleted(claim))
        return [name_of(claim).removeprefix("data-") for claim in claims]

    def _operate(self, database: Object) -> Object:
        spec, (namespace, name) = database["spec"], key_of(database)
        adopted = self._adopted_instances(database) if spec.get("adopts") else []
        names = adopted or [f"{name}-{number}" for number in range(spec["instances"])]
        names = [] if PAUSED in annotations_of(database) else names
        for pod in self._owned(PODS, database):
            if name_of(pod) not in names:
                self.delete(PODS, pod)
        for pod in names:
            if (claim := self._member.get(CLAIMS, f"data-{pod}", namespace)) is None:
                claim = self._create_owned(CLAIMS, database, f"data-{pod}", {"spec": spec["storage"]}, app=name)
            if not is_deleted(claim) and not self._member.get(PODS, pod, namespace):
                template = {"spec": {**spec["pod"], "volumes": [_volume("data", name_of(claim))]}}
                self._create_owned(PODS, database, pod, template, app=name)
        ready = _count_ready(self._owned(PODS, database))
        return {"readyInstances": ready, "conditions": conditions_with(database, "Ready", ready >= len(names))}
