// Reduce objects to the fields that lists need, because thousands are cached. Pure.

import { podState } from "./causes.js";
import { WORKLOADS } from "./kinds.js";
import { quantity } from "./quantities.js";

function common(kind, object) {
  const { name, namespace = "", uid, creationTimestamp, labels = {} } = object.metadata;
  const words = [namespace, name, ...Object.entries(labels).map(([key, value]) => `${key}=${value}`)];
  return { kind, key: `${kind}/${namespace}/${name}`, namespace, name, uid, created: creationTimestamp, searched: words.join(" ").toLowerCase() };
}

export const controllerOf = ({ metadata }) => (metadata.ownerReferences ?? []).find((reference) => reference.controller);

/** Return a Pod's workload. A Deployment is derived from the ReplicaSet's name, and a CronJob from the Job's name. */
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

export function podRecord(pod) {
  const record = common("pods", pod);
  const containers = pod.spec?.containers ?? [];
  const statuses = pod.status?.containerStatuses ?? [];
  const images = containers.map((container) => container.image ?? "");
  const state = podState(pod);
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
    isDone: pod.status?.phase === "Succeeded" || pod.status?.phase === "Failed",
    claims: (pod.spec?.volumes ?? []).map((volume) => volume.persistentVolumeClaim?.claimName).filter(Boolean),
    // Keep the object: a starting Pod becomes a slow start over time, so its state must be recomputed.
    object: state.tone === "good" ? null : pod,
    state,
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

/** Return a workload's state as `{word, tone, cause}`. */
function workloadState(kind, object, wanted, ready, updated) {
  const { spec = {}, status = {} } = object;
  const condition = (type, value) => (status.conditions ?? []).find((candidate) => candidate.type === type && candidate.status === value);
  const error = condition("ReplicaFailure", "True") ?? condition("Progressing", "False");
  if (object.metadata.deletionTimestamp) return { word: "deleting", tone: "quiet", cause: null };
  if (kind === "cronjobs") return { word: spec.suspend ? "suspended" : "scheduled", tone: spec.suspend ? "quiet" : "good", cause: null };
  if (kind === "jobs") {
    const failed = condition("Failed", "True");
    if (failed) return { word: "failed", tone: "bad", cause: { key: "cause.job", given: {}, said: failed.message ?? "" }, since: failed.lastTransitionTime };
    if (condition("Complete", "True")) return { word: "finished", tone: "quiet", cause: null };
    return { word: spec.suspend ? "suspended" : "running", tone: spec.suspend ? "quiet" : "good", cause: null };
  }
  if (error && error.reason !== "DeploymentPaused") {
    const key = error.type === "ReplicaFailure" ? "cause.noPods" : "cause.stuck";
    return { word: "notReady", tone: "bad", cause: { key, given: {}, said: error.message ?? "" }, since: error.lastTransitionTime };
  }
  if (wanted === 0) return { word: "scaledToZero", tone: "quiet", cause: null };
  const isRolling = (status.observedGeneration ?? 0) < (object.metadata.generation ?? 0) || updated < wanted;
  if (ready < wanted) {
    const down = condition("Available", "False");
    const cause = down ? { key: "cause.few", given: { ready, n: wanted }, said: "" } : null;
    return { word: isRolling ? "updating" : "notReady", tone: "warn", cause, since: down?.lastTransitionTime };
  }
  return isRolling ? { word: "updating", tone: "warn", cause: null } : { word: "running", tone: "good", cause: null };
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

const PRESSURES = ["MemoryPressure", "DiskPressure", "PIDPressure", "NetworkUnavailable"];

export function nodeRecord(node) {
  const { status = {}, spec = {} } = node;
  const conditions = status.conditions ?? [];
  const ready = conditions.find((condition) => condition.type === "Ready");
  const pressure = conditions.find((condition) => PRESSURES.includes(condition.type) && condition.status === "True");
  const isReady = ready?.status === "True";
  const bad = isReady ? pressure : ready ?? { message: "", lastTransitionTime: node.metadata.creationTimestamp };
  const roles = Object.keys(node.metadata.labels ?? {}).map((label) => /^node-role\.kubernetes\.io\/(.+)$/.exec(label)?.[1]).filter(Boolean);
  return {
    ...common("nodes", node),
    isReady,
    cordoned: Boolean(spec.unschedulable),
    roles,
    version: status.nodeInfo?.kubeletVersion ?? "",
    address: (status.addresses ?? []).find((address) => address.type === "InternalIP")?.address ?? "",
    allocatable: { cpu: quantity(status.allocatable?.cpu), memory: quantity(status.allocatable?.memory), pods: quantity(status.allocatable?.pods) },
    state: {
      word: isReady ? (spec.unschedulable ? "cordoned" : "ready") : "silent",
      tone: isReady ? (pressure ? "warn" : spec.unschedulable ? "warn" : "good") : "bad",
      cause: bad ? { key: isReady ? `cause.${pressure.type}` : "cause.nodeSilent", given: {}, said: bad.message ?? "" } : null,
      since: (bad ?? ready)?.lastTransitionTime,
    },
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

const WITHOUT_REPLICA = ["federation.hanse.io/retained", "backup.hanse.io/standby", "backup.hanse.io/session"];

/** Return what a replicated claim says about its replica, or null for any other claim. */
function survivalOf({ metadata, spec, status }) {
  const isTemporary = WITHOUT_REPLICA.some((label) => label in (metadata.labels ?? {})) || metadata.ownerReferences?.some((owner) => owner.kind === "Pod");
  const condition = status.conditions?.find((entry) => entry.type === "SurvivesNodeLoss");
  if (isTemporary || !(condition || spec.storageClassName === "replicated")) return null;
  return {
    reason: condition?.reason ?? "", message: condition?.message ?? "", copied: condition?.lastProbeTime ?? null,
    since: condition?.lastTransitionTime ?? metadata.creationTimestamp, missing: metadata.annotations?.["local.hanse.io/missing-writes"] ?? "",
  };
}

export function claimRecord(claim) {
  const phase = claim.status?.phase ?? "Pending";
  return {
    ...common("persistentvolumeclaims", claim),
    volume: claim.spec?.volumeName ?? "",
    className: claim.spec?.storageClassName ?? "",
    size: quantity(claim.status?.capacity?.storage ?? claim.spec?.resources?.requests?.storage),
    modes: claim.spec?.accessModes ?? [],
    isLocal: claim.metadata.annotations?.["volume.kubernetes.io/storage-provisioner"] === "local.hanse.io",
    survival: phase === "Bound" ? survivalOf(claim) : null,
    state: { word: phase === "Bound" ? "bound" : phase === "Lost" ? "lost" : "unbound", tone: phase === "Bound" ? "good" : phase === "Lost" ? "bad" : "warn", cause: phase === "Lost" ? { key: "cause.lost", given: {}, said: "" } : null, since: claim.metadata.creationTimestamp },
  };
}

export function scalerRecord(scaler) {
  const error = (scaler.status?.conditions ?? []).find((condition) => condition.status === "False" && ["AbleToScale", "ScalingActive"].includes(condition.type));
  const isOff = error?.reason === "ScalingDisabled";
  const cause = error && !isOff ? { key: "cause.notScaling", given: {}, said: error.message ?? "" } : null;
  return {
    ...common("horizontalpodautoscalers", scaler),
    object: scaler,
    state: { word: isOff ? "scaledToZero" : error ? "notScaling" : "scaling", tone: isOff ? "quiet" : error ? "warn" : "good", cause, since: error?.lastTransitionTime },
  };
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
