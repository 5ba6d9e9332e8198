// The Events of an object, and of a workload's Pods.

import { el, foreign, update } from "./dom.js";
import { kindOf, path, where } from "./kinds.js";
import { eventRecord } from "./records.js";
import { Store } from "./store.js";
import { placeholder } from "./listing.js";
import { stamp, t } from "./i18n.js";

export function eventsTab(app, root, { kind, namespace, name, api }) {
  const hasPods = !["pods", "nodes"].includes(kind.name) && !kind.custom;
  const store = new Store(eventRecord, () => draw());
  const isAbout = ({ about }) => about.name === name || (hasPods && ["Pod", "ReplicaSet", "Job"].includes(about.kind) && about.name.startsWith(`${name}-`));
  const selector = hasPods ? "" : where("involvedObject.name", name);

  async function follow() {
    // Events about cluster-scoped objects, such as nodes, are in `default`.
    const space = kind.namespaced ? namespace : "default";
    if (!(await app.rights.may("list", kindOf("events"), { namespace: space }))) {
      store.state = "forbidden";
      draw();
      return;
    }
    await api.follow(path(kindOf("events"), space), {
      begin: () => store.begin(),
      items: (objects) => store.items(objects),
      end: () => { store.end(); draw(); },
      change: (type, object) => store.change(type, object),
      state: (word) => { store.state = word; },
      signedOut: app.live.signedOut,
    }, selector);
  }

  function draw() {
    const found = [...store.all.values()].filter(isAbout).sort((a, b) => (a.time < b.time ? 1 : -1));
    update(root, found.length ? el("ul", { class: "events long" }, found.map(row)) : placeholder(store, t("tab.events")));
  }

  function row(one) {
    return el("li", { "data-key": one.key, "data-tone": one.type === "Normal" ? "quiet" : "bad" },
      stamp(one.time, { plain: true }),
      el("span", {}, el("span", { class: "reason" }, foreign(one.reason, 100)), one.count > 1 ? el("span", { class: "hint" }, ` × ${one.count}`) : null,
        el("span", { class: "message" }, foreign(one.message)), one.about.name !== name ? el("span", { class: "hint" }, foreign(`${one.about.kind} ${one.about.name}`, 300)) : null));
  }

  follow();
  return { draw };
}
