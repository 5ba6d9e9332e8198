// The two side lists: objects with their placement, and DNS names with their targets.

import { now } from "./clock.js";
import { dataNow } from "./data.js";
import { tag } from "./details.js";
import { byId, el, fill, foreign } from "./dom.js";
import { spelled } from "./problem_view.js";
import { TROUBLE, isNotable, withoutUnknown } from "./records.js";
import { Rows } from "./rows.js";
import { SIGNS, STATE, many, named } from "./words.js";

const OBJECT_STATES = [["", "Any state"], ["attention", "Needs attention"], ...Object.keys(STATE).filter((state) => state !== "Gone").map((state) => [state, STATE[state].label])];

const referenceOf = ({ kind, namespace, name }) => `${kind}/${namespace}/${name}`;

/** Return the mark of the most urgent problem that needs attention, or null. */
function markOf(problems) {
  const worst = problems.find(({ tone }) => tone === "bad") ?? problems.find(({ tone }) => tone === "warn");
  return worst ? { sign: SIGNS[worst.tone], tone: worst.tone, label: spelled(worst.reason) } : null;
}

class Filtered {
  #sorted = null;

  constructor(app) {
    this.app = app;
  }

  changed(before, after) {
    if (!before || !after) this.#sorted = null;
    if (before) this.count_(before, -1);
    if (after) this.count_(after, 1);
  }

  /** Return the items in order. The order is recomputed only after an addition or removal. */
  sorted() {
    this.#sorted ??= this.keys().sort(([a], [b]) => (a < b ? -1 : a > b ? 1 : 0));
    return this.#sorted.map(([, get]) => get()).filter(Boolean);
  }

  filtered() {
    this.rows.top();
    this.show(this.app.selected.key);
  }

  show(selected) {
    const words = byId("filter").value.trim().toLowerCase().split(/\s+/).filter(Boolean);
    const kind = byId("kinds").value;
    const state = byId("states").value;
    const all = this.sorted();
    const matching = all.filter((record) => this.fits(record, kind, state) && words.every((word) => record.searched.includes(word)));
    this.rows.show(matching, selected, this.label);
    const shown = matching.length === all.length ? many(all.length, this.noun) : `${matching.length.toLocaleString("en")} of ${many(all.length, this.noun)}`;
    if (byId("count").textContent !== shown) byId("count").textContent = shown;
  }

  options(kinds, states) {
    const option = ([value, words]) => el("option", { value }, words);
    fill(byId("kinds"), kinds.map(option));
    fill(byId("states"), states.map(option));
  }
}

export class ObjectList extends Filtered {
  label = "Objects";
  noun = "object";
  notable = new Map(); // placements that are changing or need attention
  #keys = new Map(); // by the kind, the namespace and the name of the object

  open() {
    this.options([["workloads", "Applications"], ["", "All objects"]], OBJECT_STATES);
    this.rows = new Rows(byId("lists"), (record) => this.row(record), (record) => this.app.select("object", record.key));
  }

  count_(placement, sign) {
    if (sign < 0) this.notable.delete(placement.key);
    else if (isNotable(placement)) this.notable.set(placement.key, placement);
    if (sign < 0) this.#keys.delete(referenceOf(placement));
    else this.#keys.set(referenceOf(placement), placement.key);
  }

  /** Return the key of an object's placement, or undefined. */
  keyOf(reference) {
    return this.#keys.get(referenceOf(reference));
  }

  /** Return a placement as far as it is known now, with its `problems`, its `mark` and the summary of the `data` that it follows. */
  shown(placement) {
    const { problems: list, clusters } = this.app;
    const schedule = { kind: "BackupSchedule", namespace: placement.namespace, name: placement.schedule };
    const problems = [...new Set([...list.about(placement), ...(placement.schedule ? list.about(schedule) : [])])];
    // A user who may not read Clusters learns of a lost one from the problems.
    const isLost = (name) => clusters.all.get(name)?.phase === "Unreachable" || problems.some(({ causedBy }) => causedBy?.name === name);
    const { isKnown } = list;
    const current = withoutUnknown(placement, (name) => !isKnown || isLost(name));
    const left = [...new Set(placement.tombstones.map((tombstone) => tombstone.cluster))];
    const mark = markOf(problems) ?? { ...STATE[current.state], ...(current.state === "Moved" ? { label: `Moved from ${named(left, 1)}` } : {}) };
    const data = this.#dataOf(this.app.object(this.keyOf(schedule)));
    return { ...current, problems, mark, data: data && dataNow(data, now(), clusters.all.get(data.cluster), isKnown) };
  }

  /** Return the whole state of a schedule's data. What its placement has by itself has no verdict. */
  #dataOf(schedule) {
    if (!schedule?.data) return null;
    const parts = this.app.applications.all.get(schedule.data.application)?.parts ?? [];
    return parts.find((part) => part.schedule === `${schedule.namespace}/${schedule.name}` && part.since === (schedule.data.since ?? ""))?.data ?? schedule.data;
  }

  keys() {
    const of = (store) => [...store.all.values()].map((placement) => [`${placement.namespace}/${placement.name}/${placement.kind}`, () => store.all.get(placement.key)]);
    return [...of(this.app.placements), ...of(this.app.clusterPlacements)];
  }

  fits(placement, kind, state) {
    if (kind === "workloads" && !placement.workload) return false;
    if (!state) return true;
    const shown = this.shown(placement);
    return state === "attention" ? TROUBLE.has(shown.state) || Boolean(markOf(shown.problems)) : shown.state === state;
  }

  row(stored) {
    const placement = this.shown(stored);
    const { data, mark: { sign, tone, label } } = placement;
    const replicas = placement.wanted === null ? "" : `${placement.ready ?? "–"}/${placement.wanted} ${placement.kind === "Job" ? "done" : "ready"}`;
    return [
      el("span", { class: "row-sign", "data-tone": tone, "aria-hidden": "true" }, sign),
      el("span", { class: "row-main" }, el("span", { class: "row-name" }, foreign(placement.name, 253)),
        el("span", { class: "hint" }, foreign(placement.kind, 63), placement.namespace ? [" in ", foreign(placement.namespace, 63)] : "")),
      el("span", { class: "row-side" }, el("span", { "data-tone": tone }, label),
        data ? el("span", { class: "hint", "data-tone": data.tone }, foreign(`data ${data.where} · ${data.short}`, 100))
          : el("span", { class: "hint" }, [many(placement.copies.length, "cluster"), replicas].filter(Boolean).join(" · "))),
    ];
  }

  paint(stored) {
    const placement = this.shown(stored);
    const marks = new Map();
    for (const tombstone of placement.tombstones) {
      const words = placement.copies.length ? ["moved away", "moved away from here"] : ["⌫", "is being deleted here"];
      marks.set(tombstone.cluster, { label: words[0], spoken: words[1], tone: placement.copies.length ? "quiet" : "warn" });
    }
    for (const eviction of placement.evicting) marks.set(eviction.cluster, { label: `⇢ ${eviction.replicas ?? ""}`, spoken: "is being evicted from this cluster", tone: "warn" });
    for (const copy of placement.copies) {
      const { sign, tone } = STATE[copy.state];
      const label = copy.wanted === null ? sign : `${copy.ready ?? "–"}/${copy.wanted}`;
      const spoken = `${placement.name}: ${copy.state}${copy.wanted === null ? "" : `, ${copy.ready ?? "an unknown number"} of ${copy.wanted} ready`}`;
      marks.set(copy.name, { label, spoken, tone: copy.short ? "warn" : tone });
    }
    return (cluster) => marks.get(cluster) ?? null;
  }
}

export class NameList extends Filtered {
  label = "Objects with DNS names";
  noun = "object";
  count = 0;
  stale = 0;

  open() {
    this.options([["", "All names"]], [["", "Any state"], ["stale", "Stale"], ["attention", "Needs attention"]]);
    this.rows = new Rows(byId("lists"), (recordSet) => this.row(recordSet), (recordSet) => this.app.select("name", recordSet.key));
  }

  count_(names, sign) {
    this.count += sign * names.hosts.length;
    if (names.stale) this.stale += sign;
  }

  keys() {
    return [...this.app.names.all.values()].map((recordSet) => [recordSet.key, () => this.app.names.all.get(recordSet.key)]);
  }

  fits(recordSet, _kind, state) {
    if (state === "stale") return recordSet.stale;
    return !state || Boolean(markOf(this.app.problems.about(recordSet.owner)));
  }

  row(recordSet) {
    const { owner, hosts } = recordSet;
    const problem = markOf(this.app.problems.about(owner));
    const { sign, tone } = problem ?? (recordSet.stale || !recordSet.records.length ? { sign: "◷", tone: "warn" } : STATE[this.app.problems.isKnown ? "Applied" : "Unknown"]);
    const answers = recordSet.records.reduce((sum, record) => sum + record.targets.length, 0);
    return [
      el("span", { class: "row-sign", "data-tone": tone, "aria-hidden": "true" }, sign),
      el("span", { class: "row-main" }, el("span", { class: "row-name", title: hosts.join("\n") }, foreign(hosts.join(", ") || owner.name)),
        el("span", { class: "hint" }, foreign(`${owner.kind} ${owner.namespace}/${owner.name}`), hosts[1] ? ` · ${hosts.length} hosts` : "")),
      el("span", { class: "row-side" }, problem ? el("span", { "data-tone": tone }, problem.label) : recordSet.stale ? tag("stale", "warn") : el("span", {}, many(recordSet.clusters.size, "cluster")),
        el("span", { class: "hint" }, many(answers, "target"))),
    ];
  }

  paint(names) {
    const answers = new Map();
    for (const record of names.records) {
      for (const target of record.targets) answers.set(target.cluster, (answers.get(target.cluster) ?? 0) + 1);
    }
    return (cluster) => {
      const count = answers.get(cluster);
      return count ? { label: many(count, "target"), spoken: `is in ${many(count, "target")}`, tone: names.stale ? "warn" : "good" } : null;
    };
  }
}
