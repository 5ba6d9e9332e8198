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
export function healthOf({ name, health, since }) {
  const [tone, words] = CLUSTER[health] ?? ["quiet", "has not been probed yet"];
  return { type: "cluster", key: name, time: since, tone, text: `Cluster ${name} ${words}` };
}

/** Return [{time, tone, text, type, key}, …], newest first. `seen` has events that only this page observed. */
export function story(clusters, placements, names, seen, now) {
  const from = new Date(now - HOUR).toISOString();
  const found = [...seen];
  for (const one of clusters) {
    found.push(healthOf(one));
    for (const each of one.findings) found.push({ type: "cluster", key: one.name, time: each.since, tone: "warn", text: `Cluster ${one.name}: ${each.message || each.type}` });
  }
  const sorts = new Map();
  const add = (time, sort, one, words) => {
    if (!(time > from)) return;
    const key = `${time.slice(0, 16)} ${sort}`;
    if (!sorts.has(key)) sorts.set(key, { time, words, all: new Map() });
    sorts.get(key).all.set(one.key, one);
  };
  for (const one of placements) {
    for (const each of one.evicting) add(each.since, `evicting ${each.cluster}`, one, ["warn", "object", (what) => `${what} started leaving cluster ${each.cluster}`]);
    for (const each of one.tombstones) {
      if (one.copies.length) add(each.since, `moved ${each.cluster}`, one, ["good", "object", (what) => `${what} moved from cluster ${each.cluster}`]);
      else add(each.since, `deleted ${each.cluster}`, one, ["quiet", "object", (what, is) => `${what} ${is} deleted in cluster ${each.cluster}`]);
    }
    if (one.copies.length && !one.evicting.length && !one.tombstones.length) {
      const where = named(one.copies.map((each) => each.name));
      add(one.written, `placed ${where}`, one, ["quiet", "object", (what, is) => `${what} ${is} placed in ${where}`]);
    }
  }
  for (const one of names) add(one.written, "names", one, ["quiet", "name", (what) => `DNS: ${what} changed ${what.startsWith("the") ? "its" : "their"} targets`]);
  for (const { time, words: [tone, type, say], all } of sorts.values()) {
    if (all.size > FEW) {
      const what = type === "name" ? many(all.size, "name") : many(all.size, "object");
      found.push({ time, tone, text: say(what, "were"), type: "", key: "" });
    } else {
      for (const one of all.values()) found.push({ time, tone, text: say(called(one, type), "was"), type, key: one.key });
    }
  }
  const told = new Map(found.filter((one) => one.time > from).map((one) => [`${one.time.slice(0, 16)} ${one.text}`, one]));
  return [...told.values()].sort((a, b) => (a.time < b.time ? 1 : -1)).slice(0, MAX_EVENTS);
}

function called(one, type) {
  return type === "name" ? `the name of Service ${one.namespace}/${one.name}` : `${one.kind} ${one.namespace ? `${one.namespace}/` : ""}${one.name}`;
}
