// Find the problems that need attention, worst first. Pure.

import { podState, replicatedState } from "./causes.js";
import { byKind, kindOf, link } from "./kinds.js";
import { pathsOf } from "./routes.js";

const NEW = 120_000; // ms during which starting Pods are not reported
const REBOOT = 900_000; // ms during which a claim without a replica is not reported

/** Return a record's current state. A new object counts as starting during a grace period. */
export function stateNow(record, now = Date.now()) {
  if (record.survival) return replicatedState(record.survival, now);
  return record.kind === "pods" && record.object ? podState(record.object, now) : record.state;
}

const WORSE = { bad: 2, warn: 1 };

/** Return the worst Pod state of each workload, by `Kind/namespace/name`, omitting healthy workloads. */
export function worstStates(pods, now = Date.now()) {
  const worst = new Map();
  for (const pod of pods) {
    if (!pod.owner || pod.isDone) continue;
    const state = stateNow(pod, now);
    if (!state.cause) continue;
    const key = `${pod.owner.kind}/${pod.namespace}/${pod.owner.name}`;
    if ((WORSE[state.tone] ?? 0) > (WORSE[worst.get(key)?.tone] ?? 0)) worst.set(key, state);
  }
  return worst;
}

/**
 * Return `[{key, kind, namespace, name, cause, tone, since, href, bad, all}]`, grouping a workload's Pods that have the same
 * problem.
 */
export function troubles({ pods, workloads, nodes, others }, now = Date.now()) {
  const silent = new Set(nodes.filter((node) => !node.isReady).map((node) => node.name));
  const problems = new Map();
  const counts = new Map();
  for (const pod of pods) {
    const owner = pod.owner ? `${pod.owner.kind}/${pod.namespace}/${pod.owner.name}` : "";
    if (owner) counts.set(owner, (counts.get(owner) ?? 0) + 1);
    const state = stateNow(pod, now);
    // A controller has already replaced its failed Pod.
    if (!state.cause || (pod.isDone && owner)) continue;
    if (state.cause.key === "cause.nodeGone" && silent.has(pod.node)) continue; // reported once, for the node
    const key = `${owner || pod.key} ${state.cause.key}`;
    const known = problems.get(key);
    if (known) {
      known.bad += 1;
      if (state.since < known.since) known.since = state.since;
    } else {
      const kind = (pod.owner && byKind(pod.owner.kind)) || kindOf("pods");
      const name = pod.owner && byKind(pod.owner.kind) ? pod.owner.name : pod.name;
      const tab = state.word === "crashing" ? "logs" : "";
      problems.set(key, {
        key, owner, kind: kind.kind, namespace: pod.namespace, name, cause: state.cause, tone: state.tone, since: state.since,
        href: link(kind, pod.namespace, name), log: tab && link(kindOf("pods"), pod.namespace, pod.name, "logs"), bad: 1, all: 1, changed: null,
      });
    }
  }
  const told = new Set();
  const changes = new Map(workloads.map((workload) => [`${kindOf(workload.kind).kind}/${workload.namespace}/${workload.name}`, workload.changed]));
  for (const problem of problems.values()) {
    told.add(problem.owner);
    problem.all = counts.get(problem.owner) ?? 1;
    problem.changed = changes.get(problem.owner) ?? null;
  }
  for (const workload of workloads) {
    const kind = kindOf(workload.kind);
    const isNew = workload.state.cause?.key === "cause.few" && now - Date.parse(workload.state.since) < NEW;
    if (workload.state.cause && !isNew && !told.has(`${kind.kind}/${workload.namespace}/${workload.name}`)) problems.set(workload.key, ofRecord(workload, kind));
  }
  for (const node of nodes) if (node.state.cause) problems.set(node.key, ofRecord(node, kindOf("nodes")));
  for (const record of others) problems.set(record.key, ofRecord(record, kindOf(record.kind)));
  const weight = (problem) => (problem.kind === "Node" ? 0 : problem.tone === "bad" ? 1 : 2);
  return [...problems.values()].sort((a, b) => weight(a) - weight(b) || (a.since < b.since ? 1 : -1));
}

/** Return problems of objects other than Pods, as records with a cause. `stateOf` gives a Service's state. */
export function otherProblems({ claims, scalers, ingresses, events, stateOf }, now = Date.now()) {
  const withCause = (record, tone, key, given, said = "") => ({ ...record, state: { tone, cause: { key, given, said } } });
  // A claim may be waiting for its first Pod, so report it only if it has a warning Event.
  const warned = new Map(events.filter((event) => event.type !== "Normal" && event.about.kind === "PersistentVolumeClaim").sort((a, b) => (a.time < b.time ? -1 : 1))
    .map((event) => [`${event.about.namespace}/${event.about.name}`, event.message]));
  const ofClaim = (claim) => {
    const said = claim.state.word === "unbound" && warned.get(`${claim.namespace}/${claim.name}`);
    if (said) return withCause(claim, "warn", "cause.unbound", {}, said);
    const state = stateNow(claim, now);
    const isBrief = now - Date.parse(state.since) < ({ atRisk: REBOOT, unchecked: NEW }[state.word] ?? -Infinity);
    return state.cause && !isBrief && { ...claim, state };
  };
  // Pods that exist but are not ready are reported separately.
  const ofIngress = (ingress) => {
    const broken = pathsOf(ingress.object, stateOf).find(({ state }) => ["noService", "noPods", "noEndpoints"].includes(state.word));
    return broken && withCause(ingress, "bad", broken.state.word === "noService" ? "cause.noService" : "cause.noBackend", { from: broken.from, service: broken.name });
  };
  const lasts = (record) => record.state.cause && now - Date.parse(record.state.since) > NEW;
  return [...claims.map(ofClaim), ...ingresses.map(ofIngress), ...scalers.filter(lasts)].filter(Boolean);
}

function ofRecord(record, kind) {
  const { cause, tone, since } = record.state;
  return { key: record.key, owner: "", kind: kind.kind, namespace: record.namespace, name: record.name, cause, tone, since: since ?? record.created, changed: record.changed ?? null, href: link(kind, record.namespace, record.name), bad: 0, all: 0 };
}
