// Reduces API objects to the few validated fields that the page uses. Pure.

const PHASES = ["Ready", "Suspect", "Unreachable", "Pending", "Leaving"];
const USUAL = new Set(["Ready", "Offline", "Isolated"]); // already covered by the health indicator
const STATES = ["Applied", "Pending", "Conflict", "Failed", "Deleting", "Gone"];
const ROLLOUTS = { Progressing: "RollingOut", Soaking: "RollingOut", AwaitingApproval: "AwaitingApproval", Paused: "Paused", Halted: "Halted", RolledBack: "RolledBack" };
const TURNS = ["Updated", "Waiting", "Draining", "Stopping", "Updating", "Reverting"];
const LATE = 180_000; // ms of unready Pods after which an application no longer counts as starting
const WORKLOADS = new Set(["Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ReplicationController", "Job", "CronJob"]);

/** Return `value` if it is one of `allowed`, otherwise `fallback`. */
export function known(value, allowed, fallback) {
  return allowed.includes(value) ? value : fallback;
}

export function clusterRecord(object) {
  const spec = object.spec ?? {};
  const status = object.status ?? {};
  const conditions = list(status.conditions);
  const ready = conditions.find((one) => one.type === "Ready") ?? {};
  const isolated = conditions.some((one) => one.type === "Isolated" && one.status === "True");
  const phase = object.metadata.deletionTimestamp ? "Leaving" : known(status.phase, PHASES, "Pending");
  return {
    key: object.metadata.name,
    name: object.metadata.name,
    phase,
    health: isolated ? "Isolated" : phase,
    isolated,
    why: text(ready.message),
    since: text(ready.lastTransitionTime),
    version: text(status.kubernetesVersion),
    region: text(spec.region || status.region),
    provider: text(spec.provider),
    zones: list(spec.zones ?? status.zones).map(text),
    mode: text(spec.syncMode || "Push"),
    cordoned: spec.unschedulable === true,
    taints: list(spec.taints).map((one) => `${text(one.key)}${one.value ? `=${text(one.value)}` : ""}:${text(one.effect)}`),
    nodes: { ready: number(status.nodes?.ready), total: number(status.nodes?.total) },
    cpu: usage(status.resources, "cpu"),
    memory: usage(status.resources, "memory"),
    pods: status.resources?.pods ?? null,
    probed: text(status.lastProbeTime),
    findings: conditions.filter((one) => one.status === "True" && !USUAL.has(one.type)).map(condition),
    conditions: conditions.map(condition),
  };
}

function usage(resources, name) {
  return { used: quantity(resources?.requested?.[name]), all: quantity(resources?.allocatable?.[name]) };
}

export function placementRecord(object) {
  const spec = object.spec ?? {};
  const template = spec.template ?? {};
  const reported = new Map(list(object.status?.clusters).map((one) => [one.name, one]));
  const copies = list(spec.clusters).map((one) => copy(text(template.kind), one, reported.get(one.name)));
  const there = new Set(copies.map((one) => one.name));
  const evicting = list(spec.evicting).map((one) => ({
    cluster: text(one.name), replicas: one.replicas ?? null, reason: text(one.reason), since: text(one.since),
    ...found(reported.get(one.name)),
  }));
  const tombstones = list(spec.tombstones).map((one) => ({
    cluster: text(one.cluster), why: text(one.why), propagation: text(one.propagation), since: text(one.since),
    ...found(reported.get(one.cluster)),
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
    unplaced: number(spec.unplaced),
    rollout: rollout(spec.rollout, there),
    copies,
    evicting,
    tombstones,
    passedOver: list(spec.passedOver).map((one) => ({ cluster: text(one.cluster), why: text(one.why) })),
    displaced: list(spec.displaced).map((one) => ({ cluster: text(one.cluster), replicas: one.replicas ?? null })),
    conditions: list(object.status?.conditions).map(condition),
    written: written(object),
    workload: WORKLOADS.has(template.kind) || copies.some((one) => one.wanted !== null),
    clusters: new Set([...there, ...evicting.map((one) => one.cluster), ...tombstones.map((one) => one.cluster)]),
  };
  record.wanted = sum(copies.map((one) => one.wanted));
  record.ready = sum(copies.map((one) => one.ready));
  record.changed = record.conditions.map((one) => one.since).sort().at(-1) || record.written;
  record.shortSince = copies.filter((one) => one.short).map((one) => one.shortSince || record.changed).sort()[0] ?? "";
  record.state = stateOf(record);
  record.searched = [record.name, record.namespace, record.kind, ...record.clusters].join(" ").toLowerCase();
  return record;
}

/** Return the progress of an unfinished rollout, with the clusters in the order of their stages, or null. */
function rollout(given, assigned) {
  if (!Object.hasOwn(ROLLOUTS, given?.phase)) return null;
  const stages = list(given.stages);
  const clusters = list(given.clusters).filter((one) => assigned.has(one.name)).map((one) => ({
    name: text(one.name), stage: text(one.stage), state: known(one.state, TURNS, "Waiting"), revision: text(one.revision),
    isNew: one.revision === given.target, traffic: typeof one.trafficPercent === "number" ? one.trafficPercent : null,
  }));
  clusters.sort((a, b) => stages.indexOf(a.stage) - stages.indexOf(b.stage));
  const updated = clusters.filter((one) => one.state === "Updated").length;
  return { state: ROLLOUTS[given.phase], message: text(given.message), since: text(given.since), clusters, updated };
}

/** Return one cluster's share of an object, with its ready replicas or completed Job Pods. */
function copy(kind, wanted, reported) {
  const status = reported?.status ?? {};
  const counted = kind === "Job" ? jobCounts(wanted, status) : replicaCounts(kind, wanted, status, Boolean(reported?.status));
  return { name: text(wanted.name), why: text(wanted.why), surge: number(wanted.surge), ...found(reported), ...counted };
}

function replicaCounts(kind, wanted, status, isKnown) {
  if (kind === "HorizontalPodAutoscaler") return { wanted: null, ready: null, short: false, shortSince: "" };
  const replicas = wanted.replicas ?? wanted.scaled ?? status.desiredNumberScheduled ?? null;
  const there = status.readyReplicas ?? status.numberReady ?? (isKnown && replicas !== null ? 0 : null);
  // Surge replicas run temporarily during a move, so cap the count at the desired number.
  const ready = there === null || replicas === null ? there : Math.min(there, replicas);
  const short = replicas !== null && ready !== null && ready < replicas;
  const conditions = list(status.conditions);
  const down = conditions.find((one) => one.type === "Available" && one.status === "False") ?? conditions.find((one) => one.type === "Progressing");
  return { wanted: replicas, ready, short, shortSince: short ? text(down?.lastTransitionTime) : "" };
}

/** Return a Job's counts. It is short while active Pods are unready, regardless of its completions. */
function jobCounts(wanted, status) {
  const end = list(status.conditions).find((one) => ["Complete", "Failed"].includes(one.type) && one.status === "True");
  const ended = Boolean(end);
  const broken = end?.type === "Failed" ? { state: "Failed", message: text(end.message) } : {};
  const short = !ended && number(status.active) > number(status.ready);
  return { wanted: wanted.completions ?? 1, ready: number(status.succeeded), short, shortSince: short ? text(status.startTime) : "", ended, ...broken };
}

function found(reported) {
  return { state: known(reported?.state, STATES, "Pending"), message: text(reported?.message) };
}

/** Return an object's overall state: the worst that its members report, ignoring copies pending deletion. */
function stateOf(record) {
  const states = new Set(record.copies.map((one) => one.state));
  if (states.has("Failed") || record.fault) return "Failed";
  if (states.has("Conflict")) return "Conflict";
  if (record.tombstones.length && !record.copies.length) return "Deleting";
  if (["Halted", "RolledBack"].includes(record.rollout?.state)) return record.rollout.state;
  if (record.evicting.length) return "Moving";
  if (record.unplaced > 0) return "Unplaced";
  if (states.has("Pending") || states.has("Gone") || states.has("Deleting")) return "Pending";
  if (record.suspended) return "Suspended";
  if (record.rollout) return record.rollout.state;
  if (record.copies.some((one) => one.short)) return "Starting";
  if (record.kind === "Job" && record.copies.some((one) => !one.ended)) return "Running";
  if (record.tombstones.length) return "Moved";
  return record.copies.length ? "Applied" : "Nowhere";
}

/** Return the current state, which is NotReady if the object has been starting for minutes. */
export function stateNow(record, now) {
  return ["Starting", "RollingOut", "Paused"].includes(record.state) && now - Date.parse(record.shortSince) > LATE ? "NotReady" : record.state;
}

/** Return when an object's spec, rather than its status, was last written. */
function written(object) {
  const times = list(object.metadata.managedFields).filter((one) => !one.subresource).map((one) => text(one.time));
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
  const records = list(spec.records).map((one) => ({
    name: text(one.name),
    type: text(one.type),
    ttl: number(one.ttl),
    stale: one.stale === true,
    targets: list(one.targets).map((target) => ({
      value: text(target.value), cluster: text(target.cluster), weight: target.weight ?? null,
      networks: list(target.networks).map(text),
    })),
  }));
  const conditions = list(object.status?.conditions).map(condition);
  return {
    key: `${object.metadata.namespace}/${object.metadata.name}`,
    namespace: object.metadata.namespace,
    name: object.metadata.name,
    version: text(object.metadata.resourceVersion),
    written: written(object),
    records,
    stale: records.some((one) => one.stale),
    faults: conditions.filter((one) => one.status === "False"),
    conditions,
    clusters: new Set(records.flatMap((one) => one.targets.map((target) => target.cluster)).filter(Boolean)),
    searched: [object.metadata.namespace, object.metadata.name, ...records.flatMap(
      (one) => [one.name, ...one.targets.flatMap((target) => [target.value, target.cluster])],
    )].join(" ").toLowerCase(),
  };
}

function condition(one) {
  return {
    type: text(one.type), status: text(one.status), reason: text(one.reason), message: text(one.message),
    since: text(one.lastTransitionTime),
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
  const there = counts.filter((one) => typeof one === "number");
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
