// Lists current problems with their start time, the federation's response and the next step. Pure.

import { stateNow } from "./records.js";
import { STATE, many, named } from "./words.js";

const RANK = { cut: 0, bad: 1, warn: 2 };

/**
 * Return [{type, key, tone, title, time, did, todo}, …], worst first. A click selects `type` and `key`.
 *
 * `notable` has the placements that are changing or need attention, and `names` all DNS record sets.
 */
export function troubles(clusters, notable, names, now) {
  const found = [...clusters.flatMap((one) => ofCluster(one, notable, names)), ...notable.flatMap((one) => ofObject(one, now))];
  return found.sort((a, b) => RANK[a.tone] - RANK[b.tone] || (a.type < b.type ? -1 : a.type > b.type ? 1 : 0) || (a.time < b.time ? -1 : 1));
}

function ofCluster(cluster, notable, names) {
  const about = (tone, title, did, todo, time = cluster.since) => ({ type: "cluster", key: cluster.name, tone, title, time, did, todo });
  const found = cluster.findings.map((one) => about("warn", `Cluster ${cluster.name}: ${one.message || one.type}`, "", "", one.since));
  if (cluster.isolated) {
    return [...found, about("cut", `Cluster ${cluster.name} and other clusters are unreachable`,
      "The federation appears to be cut off: eviction and DNS failover are suspended.",
      "Check the federation's own network connection.")];
  }
  if (cluster.phase === "Unreachable") {
    return [...found, about("bad", `Cluster ${cluster.name} is unreachable`, failoverSummary(cluster.name, notable, names),
      `Check its control plane and network. It is used again when it responds. If it is permanently lost: federate leave ${cluster.name} --force`)];
  }
  if (cluster.phase === "Suspect") {
    return [...found, about("warn", `Cluster ${cluster.name} is missing probes`, "Nothing has been moved.", "Wait a few seconds for it to recover or become Unreachable.")];
  }
  const missing = cluster.nodes.total - cluster.nodes.ready;
  if (cluster.phase === "Ready" && missing > 0) {
    found.push(about("warn", `${missing} of ${many(cluster.nodes.total, "node")} in cluster ${cluster.name} ${missing === 1 ? "is" : "are"} not ready`,
      "", `Run kubectl get nodes in that cluster to find ${missing === 1 ? "it" : "them"}.`, ""));
  }
  return found;
}

/** Summarize the failover of a lost cluster's applications and DNS records. */
function failoverSummary(name, notable, names) {
  const had = notable.filter((one) => one.workload && one.copies.length && [...one.displaced, ...one.tombstones].some((each) => each.cluster === name));
  const waiting = notable.filter((one) => one.workload && one.evicting.some((each) => each.cluster === name));
  const well = had.filter((one) => !waiting.includes(one) && !one.shortSince);
  const starting = had.length - well.length + waiting.filter((one) => !had.includes(one)).length;
  const instead = [...new Set(well.flatMap((one) => one.copies.map((each) => each.name)))].filter((one) => one !== name).sort();
  const said = [];
  if (well.length) said.push(`${many(well.length, "application")} that ran there ${well.length === 1 ? "runs" : "run"} in ${named(instead)}.`);
  if (starting) said.push(`${many(starting, "application")} ${starting === 1 ? "is" : "are"} being started elsewhere.`);
  if (!said.length) said.push("Nothing has been moved yet: the failover toleration of its applications has not expired.");
  said.push(names.some((one) => one.clusters.has(name)) ? "Some DNS names still resolve to its addresses." : "No DNS name resolves to its addresses.");
  return said.join(" ");
}

function ofObject(one, now) {
  const state = stateNow(one, now);
  const describe = DESCRIPTIONS[state];
  if (!describe) return [];
  const called = `${one.kind} ${one.namespace ? `${one.namespace}/` : ""}${one.name}`;
  const [title, todo] = describe(one, called);
  const faulty = one.copies.filter((copy) => copy.state === state || copy.shortSince);
  const well = one.copies.filter((copy) => !faulty.includes(copy)).map((copy) => copy.name);
  const did = one.workload && well.length && faulty.length ? `It is healthy in ${named(well)}.` : "";
  return [{ type: "object", key: one.key, tone: STATE[state].tone, title, time: one.shortSince || one.rollout?.since || one.changed, did, todo }];
}

const DESCRIPTIONS = {
  Failed: (one, called) => [`${called} failed${at(one, "Failed")}`, "Fix the reported error. The federation retries automatically."],
  Conflict: (one, called) => [`${called} is in conflict${at(one, "Conflict")}`, "Adopt the existing object with federate migrate promote, or use another name."],
  Unplaced: (one, called) => [`${many(one.unplaced, "replica")} of ${called} cannot be placed`, "Add capacity to a cluster, or select more clusters in its policy."],
  Nowhere: (one, called) => [`${called} is not placed in any cluster`, one.passedOver[0] ? `Not placed in ${one.passedOver[0].cluster}: ${one.passedOver[0].why}` : "Check its policy."],
  AwaitingApproval: (one, called) => [`The rollout of ${called} needs approval`, one.rollout.message],
  Halted: (one, called) => [`The rollout of ${called} is halted: ${one.rollout.message}`, "Fix the template, or undo the change."],
  RolledBack: (one, called) => [`The rollout of ${called} was rolled back: ${one.rollout.message}`, "Fix the template, or undo the change."],
  NotReady: (one, called) => [`${called}: ${one.kind === "Job" ? "its Pods do not start" : `${one.ready ?? 0} of ${one.wanted} replicas are ready`}`, "Click to see its Pods and their last errors."],
};

function at(one, state) {
  if (one.fault) return `: ${one.fault}`;
  const found = one.copies.filter((copy) => copy.state === state);
  return found.length ? ` in ${named(found.map((copy) => copy.name))}${found[0].message ? `: ${found[0].message}` : ""}` : "";
}
