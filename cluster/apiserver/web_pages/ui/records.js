// Reduce objects to the fields that lists need, because thousands are cached. A record's `state` is what the object says about itself;
// states.js adds its problems. Pure.

import { WORKLOADS } from "./kinds.js";
import { quantity } from "./quantities.js";

const good = (word) => ({ word, tone: "good" });
const quiet = (word) => ({ word, tone: "quiet" });
const conditionOf = ({ status }, type) => status?.conditions?.find((condition) => condition.type === type);
const isTrue = (object, type) => conditionOf(object, type)?.status === "True";

function common(kind, object) {
  const { name, namespace = "", uid, creationTimestamp, labels = {} } = object.metadata;
  const words = [namespace, name, ...Object.entries(labels).map(([key, value]) => `${key}=${value}`)];
  return { kind, key: `${kind}/${namespace}/${name}`, namespace, name, uid, created: creationTimestamp, searched: words.join(" ").toLowerCase() };
}

export const controllerOf = ({ metadata }) => (metadata.ownerReferences ?? []).find((reference) => reference.controller);

/** Return a Pod's workload. A Deployment is derived from the ReplicaSet's name. */
export function ownerOf(pod) {
  const owner = controllerOf(pod);
  if (!owner) return null;
  const hash = pod.metadata.labels?.["pod-template-hash"];
  if (owner.kind === "ReplicaSet" && hash && owner.name.endsWith(`-${hash}`)) return { kind: "Deployment", name: owner.name.slice(0, -hash.length - 1) };
  return { kind: owner.kind, name: owner.name };
}

function resources(containers, of) {
  const sum = (name) => containers.reduce((total, container) => total + quantity(container.resources?.[of]?.[name]), 0);
  return { cpu: sum("cpu"), memory: sum("memory") };
}

export const isDone = (pod) => ["Succeeded", "Failed"].includes(pod.status?.phase);

export const claimsOf = (pod) => (pod.spec?.volumes ?? []).map((volume) => volume.persistentVolumeClaim?.claimName).filter(Boolean);

function podState(pod) {
  if (pod.metadata.deletionTimestamp) return quiet("deleting");
  if (isDone(pod)) return quiet(pod.status.phase === "Failed" ? "failed" : "finished");
  if (isTrue(pod, "Ready")) return good("running");
  return quiet(pod.status?.phase === "Running" ? "notReady" : pod.spec?.nodeName ? "starting" : "unplaced");
}

export function podRecord(pod) {
  const record = common("pods", pod);
  const containers = pod.spec?.containers ?? [];
  const statuses = pod.status?.containerStatuses ?? [];
  const images = containers.map((container) => container.image ?? "");
  return {
    ...record,
    searched: `${record.searched} ${images.join(" ")} ${pod.spec?.nodeName ?? ""}`.toLowerCase(),
    images,
    node: pod.spec?.nodeName ?? "",
    owner: ownerOf(pod),
    controller: controllerOf(pod)?.name,
    wanted: containers.length,
    ready: statuses.filter((container) => container.ready).length,
    restarts: statuses.reduce((sum, container) => sum + (container.restartCount ?? 0), 0),
    requests: resources(containers, "requests"),
    limits: resources(containers, "limits"),
    isDone: isDone(pod),
    // The node controller has overruled what the kubelet last reported.
    isCutOff: isTrue(pod, "ContainersReady") && !isTrue(pod, "Ready"),
    claims: claimsOf(pod),
    state: podState(pod),
  };
}

/** Return `{time, by}` for the last change to the spec and its field manager, ignoring controllers. */
function lastChange({ metadata }) {
  const isOne = ({ subresource = "", manager, fieldsV1 = {} }) => "f:spec" in fieldsV1 && (!subresource || (subresource === "scale" && manager !== "kube-controller-manager"));
  const [last] = (metadata.managedFields ?? []).filter(isOne).sort((a, b) => (a.time < b.time ? 1 : -1));
  return last?.time ? { time: last.time, by: last.manager } : null;
}

const COUNTS = {
  deployments: (spec, status) => [spec.replicas ?? 1, status.readyReplicas, status.updatedReplicas],
  statefulsets: (spec, status) => [spec.replicas ?? 1, status.readyReplicas, status.updatedReplicas],
  replicasets: (spec, status) => [spec.replicas ?? 1, status.readyReplicas, status.replicas],
  daemonsets: (_spec, status) => [status.desiredNumberScheduled ?? 0, status.numberReady, status.updatedNumberScheduled],
  jobs: (spec, status) => [spec.completions ?? 1, status.succeeded, status.succeeded],
  cronjobs: (_spec, status) => [(status.active ?? []).length, (status.active ?? []).length, 0],
};

function workloadState(kind, object, wanted, ready, updated) {
  const { metadata, spec = {}, status = {} } = object;
  if (metadata.deletionTimestamp) return quiet("deleting");
  if (isTrue(object, "Failed")) return quiet("failed");
  if (isTrue(object, "Complete")) return quiet("finished");
  if (spec.suspend) return quiet("suspended");
  if (kind === "cronjobs") return good("scheduled");
  if (kind === "jobs") return status.ready ? good("running") : quiet("starting");
  if (wanted === 0) return quiet("scaledToZero");
  if ((status.observedGeneration ?? 0) < (metadata.generation ?? 0) || updated < wanted) return quiet("updating");
  return ready < wanted ? quiet("notReady") : good("running");
}

export function workloadRecord(kind) {
  return (object) => {
    const record = common(kind, object);
    const [wanted, ready = 0, updated = 0] = COUNTS[kind](object.spec ?? {}, object.status ?? {});
    const template = kind === "cronjobs" ? object.spec?.jobTemplate?.spec?.template : object.spec?.template;
    const images = (template?.spec?.containers ?? []).map((container) => container.image ?? "");
    return {
      ...record,
      searched: `${record.searched} ${images.join(" ")}`.toLowerCase(),
      images, wanted, ready,
      changed: lastChange(object),
      release: ["namespace", "name"].map((field) => object.metadata.annotations?.[`meta.helm.sh/release-${field}`]).join("/"),
      owner: controllerOf(object) ?? null,
      schedule: kind === "cronjobs" ? object.spec?.schedule ?? "" : "",
      state: workloadState(kind, object, wanted, ready, updated),
    };
  };
}

export function nodeRecord(node) {
  const { status = {}, spec = {} } = node;
  const isReady = isTrue(node, "Ready");
  const roles = Object.keys(node.metadata.labels ?? {}).map((label) => /^node-role\.kubernetes\.io\/(.+)$/.exec(label)?.[1]).filter(Boolean);
  return {
    ...common("nodes", node),
    isReady,
    cordoned: Boolean(spec.unschedulable),
    roles,
    version: status.nodeInfo?.kubeletVersion ?? "",
    address: (status.addresses ?? []).find((address) => address.type === "InternalIP")?.address ?? "",
    allocatable: { cpu: quantity(status.allocatable?.cpu), memory: quantity(status.allocatable?.memory), pods: quantity(status.allocatable?.pods) },
    state: isReady && !spec.unschedulable ? good("ready") : quiet(isReady ? "cordoned" : "notReady"),
  };
}

export function eventRecord(event) {
  const about = event.involvedObject ?? {};
  return {
    ...common("events", event),
    type: event.type ?? "Normal",
    reason: event.reason ?? "",
    message: event.message ?? "",
    count: event.series?.count ?? event.count ?? 1,
    time: event.series?.lastObservedTime ?? event.lastTimestamp ?? event.eventTime ?? event.metadata.creationTimestamp,
    about: { kind: about.kind ?? "", name: about.name ?? "", namespace: about.namespace ?? "" },
  };
}

const RETAINED = "federation.hanse.io/retained";
const WITHOUT_REPLICA = [RETAINED, "backup.hanse.io/standby", "backup.hanse.io/session"];

export const isLocal = ({ metadata }) => metadata.annotations?.["volume.kubernetes.io/storage-provisioner"] === "local.hanse.io";

/** Return whether a claim has a copy, old files or scratch files, and therefore gets no replica in any class. */
const isTemporary = ({ metadata }) => WITHOUT_REPLICA.some((label) => label in (metadata.labels ?? {})) || Boolean(metadata.ownerReferences?.some((owner) => owner.kind === "Pod"));

/** Return the condition in which a replicated claim reports on its replica, or null for any other claim. */
export function survivalOf(claim) {
  return isTemporary(claim) ? null : conditionOf(claim, "SurvivesNodeLoss") ?? (claim.spec.storageClassName === "replicated" ? {} : null);
}

/** Return `{time, schedule}` for the last good scheduled backup of a claim's files, or null. `claim` is its metadata. */
export function lastBackup({ namespace, name, creationTimestamp }, schedules) {
  const backups = schedules.filter(({ metadata, status }) => metadata.namespace === namespace && status?.lastBackup?.claims?.includes(name))
    .map(({ metadata, status }) => ({ time: status.lastBackup.earlier?.[name] ?? status.lastBackup.time, schedule: metadata.name }));
  // An older backup has the files of another claim with this name.
  return backups.filter(({ time }) => time >= creationTimestamp).sort((a, b) => b.time.localeCompare(a.time))[0] ?? null;
}

function claimState(claim) {
  const phase = claim.status?.phase;
  if (claim.metadata.deletionTimestamp) return quiet("deleting");
  if (phase !== "Bound") return quiet(phase === "Lost" ? "lost" : "unbound");
  if (survivalOf(claim)?.status === "True") return good("replicated");
  return survivalOf(claim) || isLocal(claim) ? quiet("atRisk") : good("bound");
}

export function claimRecord(claim) {
  return {
    ...common("persistentvolumeclaims", claim),
    volume: claim.spec?.volumeName ?? "",
    className: claim.spec?.storageClassName ?? "",
    size: quantity(claim.status?.capacity?.storage ?? claim.spec?.resources?.requests?.storage),
    modes: claim.spec?.accessModes ?? [],
    isTemporary: isTemporary(claim),
    isRetained: RETAINED in (claim.metadata.labels ?? {}),
    retainedBecause: claim.metadata.annotations?.[`${RETAINED}-reason`] ?? "",
    state: claimState(claim),
  };
}

export function scalerRecord(scaler) {
  const error = ["AbleToScale", "ScalingActive"].map((type) => conditionOf(scaler, type)).find((condition) => condition?.status === "False");
  const state = error ? quiet(error.reason === "ScalingDisabled" ? "scaledToZero" : "notScaling") : good("scaling");
  return { ...common("horizontalpodautoscalers", scaler), object: scaler, state };
}

/** Return the record function for a kind of which the UI shows only the name. */
export function plainRecord(kind) {
  return (object) => ({ ...common(kind, object), object });
}

/** The record function of each kind that has a state. */
export const WITH_STATE = new Map([
  ["pods", podRecord], ["nodes", nodeRecord], ["persistentvolumeclaims", claimRecord], ["horizontalpodautoscalers", scalerRecord],
  ...[...WORKLOADS, "replicasets"].map((kind) => [kind, workloadRecord(kind)]),
]);
