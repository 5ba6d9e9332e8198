// Lists current problems with their start time, the federation's response and the next step. Pure.

import { dataNow } from "./data.js";
import { stateNow } from "./records.js";
import { STATE, many, named } from "./words.js";

const RANK = { cut: 0, bad: 1, warn: 2 };

/**
 * Return [{type, key, tone, title, time, did, todo}, …], worst first. A click selects `type` and `key`.
 *
 * `notable` has the placements that are changing or need attention, `schedules` those with data, and `names` all DNS record sets.
 */
export function troubles(clusters, notable, schedules, names, now) {
  const problems = [...clusters.flatMap((cluster) => ofCluster(cluster, notable, names, schedules)), ...notable.flatMap((placement) => ofObject(placement, now))];
  problems.push(...schedules.flatMap((schedule) => ofData(schedule, now, clusters)));
  return problems.sort((a, b) => RANK[a.tone] - RANK[b.tone] || (a.type < b.type ? -1 : a.type > b.type ? 1 : 0) || (a.time < b.time ? -1 : 1));
}

function ofCluster(cluster, notable, names, schedules) {
  const about = (tone, title, did, todo, time = cluster.since) => ({ type: "cluster", key: cluster.name, tone, title, time, did, todo });
  const problems = cluster.findings.map((finding) => about("warn", `Cluster ${cluster.name}: ${finding.message || finding.type}`, "", "", finding.since));
  if (cluster.isolated) {
    return [...problems, about("cut", `Cluster ${cluster.name} and other clusters are unreachable`,
      "The federation appears to be cut off: eviction and DNS failover are suspended.",
      "Check the federation's own network connection.")];
  }
  if (cluster.phase === "Unreachable") {
    return [...problems, about("bad", `Cluster ${cluster.name} is unreachable`, failoverSummary(cluster.name, notable, names),
      `Check its control plane and network. It is used again when it responds. If it is permanently lost: federate leave ${cluster.name} --force`)];
  }
  if (cluster.phase === "Suspect") {
    return [...problems, about("warn", `Cluster ${cluster.name} is missing probes`, "Nothing has been moved.", "Wait a few seconds for it to recover or become Unreachable.")];
  }
  const missing = cluster.nodes.total - cluster.nodes.ready;
  if (cluster.phase === "Ready" && missing > 0) {
    const needed = schedules.filter((schedule) => schedule.data.cluster === cluster.name).flatMap((schedule) =>
      (schedule.data.deadNodes ?? []).map((node) => `${schedule.namespace}/${schedule.name} needs ${node.name}.`));
    problems.push(about("warn", `${missing} of ${many(cluster.nodes.total, "node")} in cluster ${cluster.name} ${missing === 1 ? "is" : "are"} not ready`,
      needed.join(" "), `Run kubectl get nodes in that cluster to find ${missing === 1 ? "it" : "them"}.`, ""));
  }
  return problems;
}

/** Summarize the failover of a lost cluster's applications and DNS records. */
function failoverSummary(name, notable, names) {
  const had = notable.filter((placement) => placement.workload && placement.copies.length && [...placement.displaced, ...placement.tombstones].some((entry) => entry.cluster === name));
  const waiting = notable.filter((placement) => placement.workload && placement.evicting.some((eviction) => eviction.cluster === name));
  const well = had.filter((placement) => !waiting.includes(placement) && !placement.short);
  const starting = had.length - well.length + waiting.filter((placement) => !had.includes(placement)).length;
  const instead = [...new Set(well.flatMap((placement) => placement.copies.map((copy) => copy.name)))].filter((other) => other !== name).sort();
  const said = [];
  if (well.length) said.push(`${many(well.length, "application")} that ran there ${well.length === 1 ? "runs" : "run"} in ${named(instead)}.`);
  if (starting) said.push(`${many(starting, "application")} ${starting === 1 ? "is" : "are"} being started elsewhere.`);
  if (!said.length) said.push("Nothing has been moved yet: the failover toleration of its applications has not expired.");
  said.push(names.some((recordSet) => recordSet.clusters.has(name)) ? "Some DNS names still resolve to its addresses." : "No DNS name resolves to its addresses.");
  return said.join(" ");
}

function ofData(schedule, now, clusters) {
  const data = dataNow(schedule.data, now, clusters.find((cluster) => cluster.name === schedule.data.cluster));
  const called = `${schedule.namespace}/${schedule.name}`;
  if (data.down) {
    const did = data.why === data.down ? "" : data.why;
    const time = data.deadNodes.map((node) => node.since).sort()[0] ?? "";
    return [{ type: "object", key: schedule.key, tone: data.tone, title: `${called} is down ${data.where}: ${data.down}`, time, did, todo: data.command }];
  }
  const attention = [data.missed, data.findings].filter(Boolean).join("; ");
  if (!data.why && !attention) return [];
  const title = `Data of ${called}: ${data.why ? `${data.short}: ${data.why}` : attention}`;
  return [{ type: "object", key: schedule.key, tone: data.why ? data.tone : "warn", title, time: "", did: `The data is ${data.where}.`, todo: data.command }];
}

function ofObject(placement, now) {
  const state = stateNow(placement, now);
  const describe = DESCRIPTIONS[state];
  if (!describe) return [];
  const called = `${placement.kind} ${placement.namespace ? `${placement.namespace}/` : ""}${placement.name}`;
  const [title, todo] = describe(placement, called);
  const faulty = placement.copies.filter((copy) => copy.state === state || copy.short);
  const well = placement.copies.filter((copy) => !faulty.includes(copy)).map((copy) => copy.name);
  const did = placement.workload && well.length && faulty.length ? `It is healthy in ${named(well)}.` : "";
  return [{ type: "object", key: placement.key, tone: STATE[state].tone, title, time: placement.shortSince || (state === "NotReady" ? "" : placement.rollout?.since || placement.changed), did, todo }];
}

const DESCRIPTIONS = {
  Failed: (placement, called) => [`${called} failed${at(placement, "Failed")}`, "Fix the reported error. The federation retries automatically."],
  Conflict: (placement, called) => [`${called} is in conflict${at(placement, "Conflict")}`, "Adopt the existing object with federate migrate promote, or use another name."],
  Unplaced: (placement, called) => [`${many(placement.unplaced, "replica")} of ${called} cannot be placed`, "Add capacity to a cluster, or select more clusters in its policy."],
  Nowhere: (placement, called) => [`${called} is not placed in any cluster`, placement.passedOver[0] ? `Not placed in ${placement.passedOver[0].cluster}: ${placement.passedOver[0].why}` : "Check its policy."],
  AwaitingApproval: (placement, called) => [`The rollout of ${called} needs approval`, placement.rollout.message],
  Halted: (placement, called) => [`The rollout of ${called} is halted: ${placement.rollout.message}`, "Fix the template, or undo the change."],
  RolledBack: (placement, called) => [`The rollout of ${called} was rolled back: ${placement.rollout.message}`, "Fix the template, or undo the change."],
  NotReady: (placement, called) => [`${called}: ${placement.kind === "Job" ? "its Pods do not start" : `${placement.ready ?? 0} of ${placement.wanted} replicas are ready`}`, "Click to see its Pods and their last errors."],
};

function at(placement, state) {
  if (placement.fault) return `: ${placement.fault}`;
  const copies = placement.copies.filter((copy) => copy.state === state);
  return copies.length ? ` in ${named(copies.map((copy) => copy.name))}${copies[0].message ? `: ${copies[0].message}` : ""}` : "";
}
