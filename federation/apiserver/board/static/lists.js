// The two side lists: objects with their placement, and DNS names with their targets.

import { byId, el, fill, foreign } from "./dom.js";
import { dataNow } from "./data.js";
import { Rows } from "./rows.js";
import { MOVING, TROUBLE, isNotable, stateNow } from "./records.js";
import { STATE, many, named } from "./words.js";
import { tag } from "./details.js";

const OBJECT_STATES = [["", "Any state"], ["attention", "Needs attention"], ...Object.keys(STATE).filter((state) => state !== "Gone").map((state) => [state, STATE[state].label])];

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
  schedules = new Map(); // the placements of BackupSchedules that have data, by namespace and name

  open() {
    this.options([["workloads", "Applications"], ["", "All objects"]], OBJECT_STATES);
    this.rows = new Rows(byId("lists"), (record) => this.row(record), (record) => this.app.select("object", record.key));
  }

  count_(placement, sign) {
    if (sign < 0) this.notable.delete(placement.key);
    else if (isNotable(placement)) this.notable.set(placement.key, placement);
    if (!placement.data) return;
    if (sign < 0) this.schedules.delete(`${placement.namespace}/${placement.name}`);
    else this.schedules.set(`${placement.namespace}/${placement.name}`, placement);
  }

  /** Return the summary of the data that an object follows, or null. */
  dataOf(placement) {
    const schedule = this.schedules.get(`${placement.namespace}/${placement.schedule}`);
    if (!schedule) return null;
    const { data } = this.withState(schedule);
    return dataNow(data, Date.now(), this.app.clusters.all.get(data.cluster));
  }

  /** Return a schedule's placement with the whole state as its data. What the placement has by itself is never Protected. */
  withState(schedule) {
    const parts = this.app.applications.all.get(schedule.data.application)?.parts ?? [];
    const own = parts.find((part) => part.schedule === `${schedule.namespace}/${schedule.name}` && part.since === (schedule.data.since ?? ""));
    return own ? { ...schedule, data: own.data } : schedule;
  }

  keys() {
    const of = (store) => [...store.all.values()].map((placement) => [`${placement.namespace}/${placement.name}/${placement.kind}`, () => store.all.get(placement.key)]);
    return [...of(this.app.placements), ...of(this.app.clusterPlacements)];
  }

  fits(placement, kind, state) {
    if (kind === "workloads" && !placement.workload) return false;
    if (state === "attention") return TROUBLE.has(placement.state) || MOVING.has(placement.state);
    return !state || stateNow(placement, Date.now()) === state;
  }

  row(placement) {
    const state = stateNow(placement, Date.now());
    const { sign, tone, label } = STATE[state];
    const data = this.dataOf(placement);
    const left = [...new Set(placement.tombstones.map((tombstone) => tombstone.cluster))];
    const replicas = placement.wanted === null ? "" : `${placement.ready ?? "–"}/${placement.wanted} ${placement.kind === "Job" ? "done" : "ready"}`;
    return [
      el("span", { class: "row-sign", "data-tone": tone, "aria-hidden": "true" }, sign),
      el("span", { class: "row-main" }, el("span", { class: "row-name" }, foreign(placement.name, 253)),
        el("span", { class: "hint" }, foreign(placement.kind, 63), placement.namespace ? [" in ", foreign(placement.namespace, 63)] : "")),
      el("span", { class: "row-side" }, el("span", { "data-tone": tone }, state === "Moved" ? `Moved from ${named(left, 1)}` : label),
        data ? el("span", { class: "hint", "data-tone": data.tone }, foreign(`data ${data.where} · ${data.short}`, 100))
          : el("span", { class: "hint" }, [many(placement.copies.length, "cluster"), replicas].filter(Boolean).join(" · "))),
    ];
  }

  paint(placement) {
    const marks = new Map();
    for (const tombstone of placement.tombstones) {
      const words = placement.copies.length ? ["moved away", "moved away from here"] : ["⌫", "is being deleted here"];
      marks.set(tombstone.cluster, { label: words[0], spoken: words[1], tone: placement.copies.length ? "quiet" : "warn" });
    }
    for (const eviction of placement.evicting) marks.set(eviction.cluster, { label: `⇢ ${eviction.replicas ?? ""}`, spoken: "is being evicted from this cluster", tone: "warn" });
    for (const copy of placement.copies) {
      const { sign, tone } = STATE[copy.state];
      const label = copy.wanted === null ? sign : `${copy.ready ?? "–"}/${copy.wanted}`;
      const spoken = `${placement.name}: ${copy.state}${copy.wanted === null ? "" : `, ${copy.ready ?? 0} of ${copy.wanted} ready`}`;
      marks.set(copy.name, { label, spoken, tone: copy.short ? "warn" : tone });
    }
    return (cluster) => marks.get(cluster) ?? null;
  }
}

export class NameList extends Filtered {
  label = "DNS names of Services";
  noun = "Service";
  count = 0;
  stale = 0;

  open() {
    this.options([["", "All names"]], [["", "Any state"], ["stale", "Stale"], ["trouble", "Failing"]]);
    this.rows = new Rows(byId("lists"), (recordSet) => this.row(recordSet), (recordSet) => this.app.select("name", recordSet.key));
  }

  count_(names, sign) {
    this.count += sign * new Set(names.records.map((record) => record.name)).size;
    if (names.stale) this.stale += sign;
  }

  keys() {
    return [...this.app.names.all.values()].map((recordSet) => [recordSet.key, () => this.app.names.all.get(recordSet.key)]);
  }

  fits(recordSet, _kind, state) {
    if (state === "stale") return recordSet.stale;
    return state !== "trouble" || recordSet.faults.length > 0;
  }

  row(recordSet) {
    const tone = recordSet.faults.length ? "bad" : recordSet.stale || !recordSet.records.length ? "warn" : "good";
    const answers = recordSet.records.reduce((sum, record) => sum + record.targets.length, 0);
    return [
      el("span", { class: "row-sign", "data-tone": tone, "aria-hidden": "true" }, { bad: "✕", warn: "◷", good: "✓" }[tone]),
      el("span", { class: "row-main" }, el("span", { class: "row-name" }, foreign(recordSet.records[0]?.name ?? recordSet.name, 253)),
        el("span", { class: "hint" }, foreign(`${recordSet.namespace}/${recordSet.name}`))),
      el("span", { class: "row-side" }, recordSet.stale ? tag("stale", "warn") : el("span", {}, many(recordSet.clusters.size, "cluster")),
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
