// Find the problems that need attention, worst first. Pure.

import { podState } from "./causes.js";
import { byKind, kindOf, link } from "./kinds.js";
import { pathsOf } from "./routes.js";

const NEW = 120_000; // ms during which starting Pods are not reported

/** Return a record's current state. A new object counts as starting during a grace period. */
export function stateNow(record, now = Date.now()) {
  return record.kind === "pods" && record.object ? podState(record.object, now) : record.state;
}

const WORSE = { bad: 2, warn: 1 };

/** Return the worst Pod state of each workload, by `Kind/namespace/name`, omitting healthy workloads. */
export function worstStates(pods, now = Date.now()) {
  const found = new Map();
  for (const pod of pods) {
    if (!pod.owner || pod.isDone) continue;
    const state = stateNow(pod, now);
    if (!state.cause) continue;
    const key = `${pod.owner.kind}/${pod.namespace}/${pod.owner.name}`;
    if ((WORSE[state.tone] ?? 0) > (WORSE[found.get(key)?.tone] ?? 0)) found.set(key, state);
  }
  return found;
}

/**
 * Return `[{key, kind, namespace, name, cause, tone, since, href, bad, all}]`, grouping a workload's Pods that have the same
 * problem.
 */
export function troubles({ pods, workloads, nodes, others }, now = Date.now()) {
  const silent = new Set(nodes.filter((one) => !one.isReady).map((one) => one.name));
  const found = new Map();
  const counts = new Map();
  for (const pod of pods) {
    const owner = pod.owner ? `${pod.owner.kind}/${pod.namespace}/${pod.owner.name}` : "";
    if (owner) counts.set(owner, (counts.get(owner) ?? 0) + 1);
    const state = stateNow(pod, now);
    // A controller has already replaced its failed Pod.
    if (!state.cause || (pod.isDone && owner)) continue;
    if (state.cause.key === "cause.nodeGone" && silent.has(pod.node)) continue; // reported once, for the node
    const key = `${owner || pod.key} ${state.cause.key}`;
    const known = found.get(key);
    if (known) {
      known.bad += 1;
      if (state.since < known.since) known.since = state.since;
    } else {
      const kind = (pod.owner && byKind(pod.owner.kind)) || kindOf("pods");
      const name = pod.owner && byKind(pod.owner.kind) ? pod.owner.name : pod.name;
      const tab = state.word === "crashing" ? "logs" : "";
      found.set(key, {
        key, owner, kind: kind.kind, namespace: pod.namespace, name, cause: state.cause, tone: state.tone, since: state.since,
        href: link(kind, pod.namespace, name), log: tab && link(kindOf("pods"), pod.namespace, pod.name, "logs"), bad: 1, all: 1, changed: null,
      });
    }
  }
  const told = new Set();
  const changes = new Map(workloads.map((one) => [`${kindOf(one.kind).kind}/${one.namespace}/${one.name}`, one.changed]));
  for (const one of found.values()) {
    told.add(one.owner);
    one.all = counts.get(one.owner) ?? 1;
    one.changed = changes.get(one.owner) ?? null;
  }
  for (const one of workloads) {
    const kind = kindOf(one.kind);
    const isNew = one.state.cause?.key === "cause.few" && now - Date.parse(one.state.since) < NEW;
    if (one.state.cause && !isNew && !told.has(`${kind.kind}/${one.namespace}/${one.name}`)) found.set(one.key, ofRecord(one, kind));
  }
  for (const one of nodes) if (one.state.cause) found.set(one.key, ofRecord(one, kindOf("nodes")));
  for (const one of others) found.set(one.key, ofRecord(one, kindOf(one.kind)));
  const weight = (one) => (one.kind === "Node" ? 0 : one.tone === "bad" ? 1 : 2);
  return [...found.values()].sort((a, b) => weight(a) - weight(b) || (a.since < b.since ? 1 : -1));
}

/** Return problems of objects other than Pods, as records with a cause. `stateOf` gives a Service's state. */
export function otherProblems({ claims, scalers, ingresses, events, stateOf }, now = Date.now()) {
  const withCause = (one, tone, key, given, said = "") => ({ ...one, state: { tone, cause: { key, given, said } } });
  // A claim may be waiting for its first Pod, so report it only if it has a warning Event.
  const warned = new Map(events.filter((one) => one.type !== "Normal" && one.about.kind === "PersistentVolumeClaim").sort((a, b) => (a.time < b.time ? -1 : 1))
    .map((one) => [`${one.about.namespace}/${one.about.name}`, one.message]));
  const ofClaim = (one) => {
    const said = one.state.word === "unbound" && warned.get(`${one.namespace}/${one.name}`);
    return said ? withCause(one, "warn", "cause.unbound", {}, said) : one.state.cause && one;
  };
  // Pods that exist but are not ready are reported separately.
  const ofIngress = (one) => {
    const broken = pathsOf(one.object, stateOf).find(({ state }) => ["noService", "noPods", "noEndpoints"].includes(state.word));
    return broken && withCause(one, "bad", broken.state.word === "noService" ? "cause.noService" : "cause.noBackend", { from: broken.from, service: broken.name });
  };
  const lasts = (one) => one.state.cause && now - Date.parse(one.state.since) > NEW;
  return [...claims.map(ofClaim), ...ingresses.map(ofIngress), ...scalers.filter(lasts)].filter(Boolean);
}

function ofRecord(one, kind) {
  const { cause, tone, since } = one.state;
  return { key: one.key, owner: "", kind: kind.kind, namespace: one.namespace, name: one.name, cause, tone, since: since ?? one.created, changed: one.changed ?? null, href: link(kind, one.namespace, one.name), bad: 0, all: 0 };
}
