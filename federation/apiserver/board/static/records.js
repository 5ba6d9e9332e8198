// Reduces API objects to the few validated fields that the page uses. Pure.

import { NAMED } from "./kinds.js";

const PHASES = ["Ready", "Suspect", "Unreachable", "Pending", "Leaving"];
const USUAL = new Set(["Ready", "Offline", "Isolated"]); // already covered by the health indicator
const STATES = ["Applied", "Pending", "Conflict", "Failed", "Deleting", "Gone"];
const ROLLOUTS = { Progressing: "RollingOut", Soaking: "RollingOut", AwaitingApproval: "AwaitingApproval", Paused: "Paused", Halted: "Halted", RolledBack: "RolledBack" };
const TURNS = ["Updated", "Waiting", "Draining", "Stopping", "Updating", "Reverting"];
const WORKLOADS = new Set(["Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ReplicationController", "Job", "CronJob"]);

/** Return `value` if it is one of `allowed`, otherwise `fallback`. */
export function known(value, allowed, fallback) {
  return allowed.includes(value) ? value : fallback;
}

export function clusterRecord(object) {
  const spec = object.spec ?? {};
  const status = object.status ?? {};
  const conditions = list(status.conditions);
  const ready = conditions.find((entry) => entry.type === "Ready") ?? {};
  const isolated = conditions.some((entry) => entry.type === "Isolated" && entry.status === "True");
  const phase = object.metadata.deletionTimestamp ? "Leaving" : known(status.phase, PHASES, "Pending");
  return {
    key: object.metadata.name,
    name: object.metadata.name,
    phase,
    health: isolated ? "Isolated" : phase,
    isolated,
    currentCopies: status.currentCopies ?? {},
    why: text(ready.message),
    since: text(ready.lastTransitionTime),
    outages: list(status.outages),
    version: text(status.kubernetesVersion),
    region: text(spec.region || status.region),
    provider: text(spec.provider),
    zones: list(spec.zones ?? status.zones).map(text),
    mode: text(spec.syncMode || "Push"),
    cordoned: spec.unschedulable === true,
    taints: list(spec.taints).map((taint) => `${text(taint.key)}${taint.value ? `=${text(taint.value)}` : ""}:${text(taint.effect)}`),
    nodes: { ready: number(status.nodes?.ready), total: number(status.nodes?.total) },
    cpu: usage(status.resources, "cpu"),
    memory: usage(status.resources, "memory"),
    pods: status.resources?.pods ?? null,
    probed: text(status.lastProbeTime),
    findings: conditions.filter((entry) => entry.status === "True" && !USUAL.has(entry.type)).map(condition),
    conditions: conditions.map(condition),
  };
}

function usage(resources, name) {
  return { used: quantity(resources?.requested?.[name]), all: quantity(resources?.allocatable?.[name]) };
}

export function placementRecord(object) {
  const spec = object.spec ?? {};
  const template = spec.template ?? {};
  const reported = new Map(list(object.status?.clusters).map((report) => [report.name, report]));
  const copies = list(spec.clusters).map((assignment) => copy(text(template.kind), assignment, reported.get(assignment.name)));
  const there = new Set(copies.map((memberCopy) => memberCopy.name));
  const evicting = list(spec.evicting).map((eviction) => ({
    cluster: text(eviction.name), replicas: eviction.replicas ?? null, reason: text(eviction.reason), since: text(eviction.since),
    ...reportedState(reported.get(eviction.name)),
  }));
  const tombstones = list(spec.tombstones).map((tombstone) => ({
    cluster: text(tombstone.cluster), why: text(tombstone.why), propagation: text(tombstone.propagation), since: text(tombstone.since),
    ...reportedState(reported.get(tombstone.cluster)),
  }));
  const record = {
    key: `${object.metadata.namespace ?? ""}/${object.metadata.name}`,
    kind: text(template.kind),
    apiVersion: text(template.apiVersion),
    namespace: text(template.namespace),
    name: text(template.name),
    policy: text(spec.policy),
    suspended: spec.suspended === true,
    fault: text(spec.fault),
    data: spec.data ?? null,
    schedule: text(spec.data ? template.name : spec.follows?.schedule),
    unplaced: number(spec.unplaced),
    rollout: rollout(spec.rollout, there),
    copies,
    evicting,
    tombstones,
    passedOver: list(spec.passedOver).map((entry) => ({ cluster: text(entry.cluster), why: text(entry.why) })),
    displaced: list(spec.displaced).map((entry) => ({ cluster: text(entry.cluster), replicas: entry.replicas ?? null })),
    conditions: list(object.status?.conditions).map(condition),
    written: written(object),
    workload: WORKLOADS.has(template.kind) || copies.some((memberCopy) => memberCopy.wanted !== null),
    clusters: new Set([...there, ...evicting.map((eviction) => eviction.cluster), ...tombstones.map((tombstone) => tombstone.cluster)]),
  };
  record.wanted = sum(copies.map((memberCopy) => memberCopy.wanted));
  record.ready = sum(copies.map((memberCopy) => memberCopy.ready));
  record.state = stateOf(record);
  record.searched = [record.name, record.namespace, record.kind, ...record.clusters].join(" ").toLowerCase();
  return record;
}

/** Return a placement without what the clusters last reported for which `isUnknown(name)` is true. */
export function withoutUnknown(placement, isUnknown) {
  if (!placement.copies.some((memberCopy) => isUnknown(memberCopy.name))) return placement;
  const copies = placement.copies.map((memberCopy) => (isUnknown(memberCopy.name) ? { ...memberCopy, state: "Unknown", ready: null, short: false } : memberCopy));
  const record = { ...placement, copies, ready: sum(copies.map((memberCopy) => memberCopy.ready)) };
  return { ...record, state: stateOf(record) };
}

export function operationRecord({ metadata, spec, status = {} }) {
  const subject = [spec.move?.namespace ?? metadata.namespace, spec.schedule].filter(Boolean).join("/");
  return { key: `${metadata.namespace}/${metadata.name}`, type: text(spec.type), subject, from: status.from ?? spec.from, to: status.to ?? spec.to, start: text(status.startTime), end: text(status.completionTime), result: text(status.result), message: text(status.message) };
}

/** Reduce a ProtectedApplication to its verdict and the state of each BackupSchedule's data. */
export function applicationRecord(object) {
  const verdict = { state: text(object.status?.state), why: text(list(object.status?.conditions)[0]?.message) };
  const parts = list(object.status?.parts).map((part) => ({
    schedule: `${part.namespace}/${part.schedule}`, since: text(part.since), data: { ...part.readings, ...part.facts, verdict },
  }));
  return { key: `${object.metadata.namespace}/${object.metadata.name}`, parts };
}

/** Return the progress of an unfinished rollout, with the clusters in the order of their stages, or null. */
function rollout(given, assigned) {
  if (!Object.hasOwn(ROLLOUTS, given?.phase)) return null;
  const stages = list(given.stages);
  const clusters = list(given.clusters).filter((progress) => assigned.has(progress.name)).map((progress) => ({
    name: text(progress.name), stage: text(progress.stage), state: known(progress.state, TURNS, "Waiting"), revision: text(progress.revision),
    isNew: progress.revision === given.target, traffic: typeof progress.trafficPercent === "number" ? progress.trafficPercent : null,
  }));
  clusters.sort((a, b) => stages.indexOf(a.stage) - stages.indexOf(b.stage));
  const updated = clusters.filter((progress) => progress.state === "Updated").length;
  return { state: ROLLOUTS[given.phase], message: text(given.message), since: text(given.since), clusters, updated };
}

/** Return one cluster's share of an object, with its ready replicas or completed Job Pods. */
function copy(kind, wanted, reported) {
  const status = reported?.status ?? {};
  const counted = kind === "Job" ? jobCounts(wanted, status) : replicaCounts(kind, wanted, status, Boolean(reported?.status));
  return { name: text(wanted.name), why: text(wanted.why), surge: number(wanted.surge), ...reportedState(reported), ...counted };
}

function replicaCounts(kind, wanted, status, isKnown) {
  if (kind === "HorizontalPodAutoscaler") return { wanted: null, ready: null, short: false };
  const replicas = wanted.replicas ?? wanted.scaled ?? status.desiredNumberScheduled ?? null;
  const there = status.readyReplicas ?? status.numberReady ?? (isKnown && replicas !== null ? 0 : null);
  // Surge replicas run temporarily during a move, so cap the count at the desired number.
  const ready = there === null || replicas === null ? there : Math.min(there, replicas);
  return { wanted: replicas, ready, short: replicas !== null && ready !== null && ready < replicas };
}

/** Return a Job's counts. It is short while active Pods are unready, regardless of its completions. */
function jobCounts(wanted, status) {
  const end = list(status.conditions).find((entry) => ["Complete", "Failed"].includes(entry.type) && entry.status === "True");
  const ended = Boolean(end);
  const broken = end?.type === "Failed" ? { state: "Failed", message: text(end.message) } : {};
  const short = !ended && number(status.active) > number(status.ready);
  return { wanted: wanted.completions ?? 1, ready: number(status.succeeded), short, ended, ...broken };
}

function reportedState(reported) {
  return { state: known(reported?.state, STATES, "Pending"), message: text(reported?.message) };
}

/** Return an object's overall state: the worst that its members report, ignoring copies pending deletion. */
function stateOf(record) {
  const states = new Set(record.copies.map((memberCopy) => memberCopy.state));
  if (states.has("Failed") || record.fault) return "Failed";
  if (states.has("Conflict")) return "Conflict";
  if (record.tombstones.length && !record.copies.length) return "Deleting";
  if (["Halted", "RolledBack"].includes(record.rollout?.state)) return record.rollout.state;
  if (record.evicting.length) return "Moving";
  if (record.unplaced > 0) return "Unplaced";
  if (states.has("Unknown")) return "Unknown";
  if (states.has("Pending") || states.has("Gone") || states.has("Deleting")) return "Pending";
  if (record.suspended) return "Suspended";
  if (record.rollout) return record.rollout.state;
  if (record.copies.some((memberCopy) => memberCopy.short)) return "Starting";
  if (record.kind === "Job" && record.copies.some((memberCopy) => !memberCopy.ended)) return "Running";
  if (record.tombstones.length) return "Moved";
  return record.copies.length ? "Applied" : "Nowhere";
}

/** Return when an object's spec, rather than its status, was last written. */
function written(object) {
  const times = list(object.metadata.managedFields).filter((entry) => !entry.subresource).map((entry) => text(entry.time));
  return times.sort().at(-1) || text(object.metadata.creationTimestamp);
}

export const TROUBLE = new Set(["Failed", "Conflict", "Unplaced", "Nowhere", "Halted", "RolledBack"]);
export const MOVING = new Set(["Pending", "Deleting", "Moving", "Starting", "RollingOut", "AwaitingApproval"]);
const HEALTHY = new Set(["Applied", "Running", "Suspended"]);

/** Return whether the object is changing or needs attention. */
export function isNotable(record) {
  return !HEALTHY.has(record.state) || record.displaced.length > 0 || record.tombstones.length > 0;
}

export function namesRecord(object) {
  const spec = object.spec ?? {};
  const records = list(spec.records).map((record) => ({
    name: text(record.name),
    type: text(record.type),
    ttl: number(record.ttl),
    stale: record.stale === true,
    targets: list(record.targets).map((target) => ({
      value: text(target.value), cluster: text(target.cluster), weight: target.weight ?? null,
      networks: list(target.networks).map(text),
    })),
  }));
  const conditions = list(object.status?.conditions).map(condition);
  const clusterProblems = list(object.status?.clusterProblems).map((entry) => [entry.name, entry.cluster, entry.message].map(text));
  const hosts = [...new Set([...records.map((record) => record.name), ...clusterProblems.map(([host]) => host)])];
  const { namespace, name } = object.metadata;
  const [kind, { suffix }] = Object.entries(NAMED).find(([, each]) => name.endsWith(each.suffix));
  return {
    key: `${namespace}/${name}`,
    owner: { kind, namespace, name: name.slice(0, name.length - suffix.length) },
    hosts,
    version: text(object.metadata.resourceVersion),
    written: written(object),
    records,
    stale: records.some((record) => record.stale),
    clusterProblems,
    conditions,
    clusters: new Set(records.flatMap((record) => record.targets.map((target) => target.cluster)).filter(Boolean)),
    searched: [namespace, name, ...hosts, ...records.flatMap((record) => record.targets.flatMap((target) => [target.value, target.cluster]))].join(" ").toLowerCase(),
  };
}

function condition(entry) {
  return {
    type: text(entry.type), status: text(entry.status), reason: text(entry.reason), message: text(entry.message),
    since: text(entry.lastTransitionTime),
  };
}

const SUFFIXES = {
  n: 1e-9, u: 1e-6, m: 1e-3, "": 1, k: 1e3, M: 1e6, G: 1e9, T: 1e12, P: 1e15, E: 1e18,
  Ki: 2 ** 10, Mi: 2 ** 20, Gi: 2 ** 30, Ti: 2 ** 40, Pi: 2 ** 50, Ei: 2 ** 60,
};

/** Parse a Kubernetes quantity. Return null if it is invalid. */
export function quantity(value) {
  if (typeof value === "number") return value;
  const taken = /^([+-]?[0-9.]+(?:[eE][+-]?[0-9]+)?)([numkMGTPE]|[KMGTPE]i)?$/.exec(String(value ?? ""));
  return taken ? Number(taken[1]) * SUFFIXES[taken[2] ?? ""] : null;
}

export function bytes(count) {
  if (count === null) return "–";
  for (const unit of ["Ti", "Gi", "Mi", "Ki"]) {
    if (count >= SUFFIXES[unit]) return `${round(count / SUFFIXES[unit])} ${unit}B`;
  }
  return `${count} B`;
}

export function round(count) {
  return count === null ? "–" : String(Math.round(count * 10) / 10);
}

function sum(counts) {
  const there = counts.filter((count) => typeof count === "number");
  return there.length ? there.reduce((a, b) => a + b, 0) : null;
}

function list(value) {
  return Array.isArray(value) ? value : [];
}

function text(value) {
  return value === null || value === undefined ? "" : String(value);
}

function number(value) {
  return typeof value === "number" ? value : 0;
}
