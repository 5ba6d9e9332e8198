// The workloads page: a live table of all workloads.

import { el, foreign } from "./dom.js";
import { WORKLOADS, kindOf, link } from "./kinds.js";
import { Listing } from "./listing.js";
import { bytes, cores } from "./quantities.js";
import { Table, ageColumn, nameColumn, namespaceColumn, stateColumn } from "./table.js";
import { stateOf } from "./states.js";
import { age, number, t } from "./i18n.js";

const KEY = "hanse-ui-pods";

export function workloadsPage(app, root) {
  let showPods = sessionStorage.getItem(KEY) === "yes";
  const usageOf = new Map(); // by workload

  const columns = () => [
    { ...nameColumn((record) => [!showPods && kindOf(record.kind).kind, record.namespace, age(record.created)].filter(Boolean).join(" · ")), wide: `minmax(0, ${showPods ? 4 : 2.6}fr)` },
    showPods ? null : { key: "type", label: t("column.kind"), minor: true, spare: true, wide: "96px", value: (record) => record.kind, cell: (record) => kindOf(record.kind).kind },
    app.scope ? null : namespaceColumn(),
    stateColumn((record) => stateOf(app.live, record)),
    { key: "ready", label: t("column.ready"), minor: true, wide: "68px", end: true, value: (record) => record.ready, cell: ready },
    showPods ? { key: "restarts", label: t("column.restarts"), minor: true, spare: true, wide: "80px", end: true, value: (record) => record.restarts, cell: (record) => (record.restarts ? number(record.restarts) : "") } : null,
    { key: "cpu", label: "CPU", minor: true, spare: true, wide: "60px", end: true, value: (record) => usage(record)?.cpu ?? -1, cell: (record) => amount(usage(record)?.cpu, cores) },
    { key: "memory", label: t("memory"), minor: true, spare: true, wide: "80px", end: true, value: (record) => usage(record)?.memory ?? -1, cell: (record) => amount(usage(record)?.memory, bytes) },
    { key: "image", label: t(showPods ? "field.node" : "field.image"), minor: true, spare: true, wide: "minmax(64px, 1.4fr)", value: (record) => (showPods ? record.node : record.images[0] ?? ""), cell: (record) => foreign(showPods ? record.node : record.images.map(shortImage).join(", "), 200) },
    ageColumn(),
  ].filter(Boolean);

  const listing = new Listing(app, root, t("nav.workloads"));
  let table = make();

  function make() {
    return new Table(t("nav.workloads"), columns(), (record) => link(kindOf(record.kind), record.namespace, record.name), { by: "status" });
  }

  function usage(record) {
    return record.kind === "pods" ? app.live.usage?.pods.get(`${record.namespace}/${record.name}`) : usageOf.get(`${kindOf(record.kind).kind}/${record.namespace}/${record.name}`);
  }

  function sumUsage() {
    const measured = app.live.measured();
    usageOf.clear();
    if (!measured || showPods) return;
    for (const pod of app.live.store("pods").all.values()) {
      const sample = measured.pods.get(`${pod.namespace}/${pod.name}`);
      if (!sample || !pod.owner) continue;
      const key = `${pod.owner.kind}/${pod.namespace}/${pod.owner.name}`;
      const sum = usageOf.get(key) ?? { cpu: 0, memory: 0 };
      usageOf.set(key, { cpu: sum.cpu + sample.cpu, memory: sum.memory + sample.memory });
    }
  }

  function choose(pods) {
    showPods = pods;
    history.replaceState(null, ""); // the other table's scroll position does not apply
    sessionStorage.setItem(KEY, pods ? "yes" : "no");
    table = make();
    draw();
  }

  function draw() {
    const pods = app.live.store("pods");
    const stores = showPods ? [pods] : WORKLOADS.map((plural) => app.live.store(plural));
    // A search also matches Pods that have an owner.
    const bare = showPods ? [] : [...pods.all.values()].filter((pod) => !pod.owner || app.searchText);
    // A CronJob's Jobs are listed on its own page.
    const all = [...stores.flatMap((store) => [...store.all.values()]).filter((record) => record.owner?.kind !== "CronJob"), ...bare];
    sumUsage();
    const tab = (label, isPods) => el("button", { type: "button", "aria-pressed": String(showPods === isPods), onclick: () => choose(isPods) }, label);
    const heading = [el("h1", {}, t("nav.workloads")), el("div", { class: "choice", role: "group", "aria-label": t("nav.workloads") }, tab(t("workloads.all"), false), tab(t("pods"), true))];
    const least = stores.find((store) => !store.whole && store.state !== "forbidden") ?? stores.find((store) => store.state !== "forbidden") ?? stores[0];
    listing.show(heading, table, all, least);
  }

  return { title: t("nav.workloads"), draw, finds: () => table.top() };
}

function ready(record) {
  return record.kind === "cronjobs" ? "" : `${record.ready}/${record.wanted}`;
}

/** Shorten an image reference by removing the registry, path and digest. */
export function shortImage(image) {
  return image.replace(/@sha256:.*$/, "").split("/").at(-1);
}

function amount(value, shown) {
  return value === undefined ? "" : shown(value);
}

