// Builds a timeline of the last hour from the timestamps in objects. Pure.

import { many, named } from "./words.js";

const HOUR = 3_600_000;
const MAX_EVENTS = 60;
const FEW = 2; // maximum similar events per minute that are listed individually

const CLUSTER = {
  Ready: ["good", "is reachable"], Suspect: ["warn", "is missing probes"], Unreachable: ["bad", "is unreachable"],
  Isolated: ["cut", "and other clusters are unreachable"], Leaving: ["quiet", "is leaving"],
};

/** Return the event for a cluster's last health transition. */
function healthOf({ name, health, since }) {
  const [tone, words] = CLUSTER[health] ?? ["quiet", "has not been probed yet"];
  return { type: "cluster", key: name, time: since, tone, text: `Cluster ${name} ${words}` };
}

function ofOperation({ type, subject, from, to, start, end, result, message }) {
  const what = [`${type} of ${subject}`, from && `from ${from}`, to && `to ${to}`].filter(Boolean).join(" ");
  const outcome = [`${what}: ${result}`, message].filter(Boolean).join(": ");
  return [{ time: start, tone: "warn", text: `${what} began` }, { time: end, tone: result === "Succeeded" ? "good" : "bad", text: outcome }];
}

/** Return [{time, tone, text, type, key}, …], newest first. `seen` has events that only this page observed. */
export function story({ clusters, placements, names, operations, seen }, now) {
  const from = new Date(now - HOUR).toISOString();
  const entries = [...seen, ...operations.flatMap(ofOperation)];
  for (const cluster of clusters) {
    entries.push(healthOf(cluster));
    for (const { startTime, endTime } of cluster.outages) {
      entries.push(healthOf({ ...cluster, health: "Unreachable", since: startTime }), healthOf({ ...cluster, health: "Ready", since: endTime }));
    }
    for (const finding of cluster.findings) entries.push({ type: "cluster", key: cluster.name, time: finding.since, tone: "warn", text: `Cluster ${cluster.name}: ${finding.message || finding.type}` });
  }
  const sorts = new Map();
  const add = (time, sort, subject, words) => {
    if (!(time > from)) return;
    const key = `${time.slice(0, 16)} ${sort}`;
    if (!sorts.has(key)) sorts.set(key, { time, words, all: new Map() });
    sorts.get(key).all.set(subject.key, subject);
  };
  for (const placement of placements) {
    for (const eviction of placement.evicting) add(eviction.since, `evicting ${eviction.cluster}`, placement, ["warn", "object", (what) => `${what} started leaving cluster ${eviction.cluster}`]);
    for (const tombstone of placement.tombstones) {
      if (placement.copies.length) add(tombstone.since, `moved ${tombstone.cluster}`, placement, ["good", "object", (what) => `${what} moved from cluster ${tombstone.cluster}`]);
      else add(tombstone.since, `deleted ${tombstone.cluster}`, placement, ["quiet", "object", (what, is) => `${what} ${is} deleted in cluster ${tombstone.cluster}`]);
    }
    if (placement.copies.length && !placement.evicting.length && !placement.tombstones.length) {
      const where = named(placement.copies.map((copy) => copy.name));
      add(placement.written, `placed ${where}`, placement, ["quiet", "object", (what, is) => `${what} ${is} placed in ${where}`]);
    }
  }
  for (const recordSet of names) add(recordSet.written, "names", recordSet, ["quiet", "name", (what) => `DNS: ${what} changed ${what.startsWith("the") ? "its" : "their"} targets`]);
  for (const { time, words: [tone, type, say], all } of sorts.values()) {
    if (all.size > FEW) {
      const what = type === "name" ? many(all.size, "name") : many(all.size, "object");
      entries.push({ time, tone, text: say(what, "were"), type: "", key: "" });
    } else {
      for (const subject of all.values()) entries.push({ time, tone, text: say(called(subject, type), "was"), type, key: subject.key });
    }
  }
  const told = new Map(entries.filter((entry) => entry.time > from).map((entry) => [`${entry.time.slice(0, 16)} ${entry.text}`, entry]));
  return [...told.values()].sort((a, b) => (a.time < b.time ? 1 : -1)).slice(0, MAX_EVENTS);
}

function called(subject, type) {
  return type === "name" ? `the name of ${subject.owner.kind} ${subject.owner.namespace}/${subject.owner.name}` : `${subject.kind} ${subject.namespace ? `${subject.namespace}/` : ""}${subject.name}`;
}
