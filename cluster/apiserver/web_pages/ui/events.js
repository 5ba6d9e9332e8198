// The Events of an object, and of a workload's Pods.

import { where } from "./api.js";
import { el, foreign, update } from "./dom.js";
import { kindOf } from "./kinds.js";
import { eventRecord } from "./records.js";
import { Store } from "./store.js";
import { placeholder } from "./listing.js";
import { stamp, t } from "./i18n.js";

export function eventsTab(app, root, { kind, namespace, name, api }) {
  const hasPods = !["pods", "nodes"].includes(kind.name) && !kind.custom;
  const store = new Store(eventRecord, () => draw());
  const isAbout = ({ about }) => about.name === name || (hasPods && ["Pod", "ReplicaSet", "Job"].includes(about.kind) && about.name.startsWith(`${name}-`));
  const selector = hasPods ? "" : where("involvedObject.name", name);

  function draw() {
    const matching = [...store.all.values()].filter(isAbout).sort((a, b) => (a.time < b.time ? 1 : -1));
    update(root, matching.length ? el("ul", { class: "events long" }, matching.map(row)) : placeholder(store, t("tab.events")));
  }

  function row(event) {
    return el("li", { "data-key": event.key, "data-tone": event.type === "Normal" ? "quiet" : "bad" },
      stamp(event.time, { plain: true }),
      el("span", {}, el("span", { class: "reason" }, foreign(event.reason, 100)), event.count > 1 ? el("span", { class: "hint" }, ` × ${event.count}`) : null,
        el("span", { class: "message" }, foreign(event.message)), event.about.name !== name ? el("span", { class: "hint" }, foreign(`${event.about.kind} ${event.about.name}`, 300)) : null));
  }

  // Events about cluster-scoped objects, such as nodes, are in `default`.
  store.follow(api, app.rights, kindOf("events"), { namespace: kind.namespaced ? namespace : "default", selector }, draw);
  return { draw };
}
