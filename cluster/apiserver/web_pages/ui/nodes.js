// Node status and capacity.

import { el, foreign } from "./dom.js";
import { kindOf, link } from "./kinds.js";
import { Listing } from "./listing.js";
import { conditions, facts, gauge, meter, section } from "./components.js";
import { podList } from "./pod_list.js";
import { bytes, cores } from "./quantities.js";
import { nodeRecord } from "./records.js";
import { stateOf } from "./states.js";
import { Table, ageColumn, nameColumn, stateColumn } from "./table.js";
import { number, t } from "./i18n.js";

const IDLE = { pods: 0, cpu: { asked: 0 }, memory: { asked: 0 } };

const seesAllPods = (live) => !live.scope && live.store("pods").whole;

export function nodesPage(app, root) {
  let load = new Map();
  const listing = new Listing(app, root, t("nav.nodes"));
  const loadOf = (node) => load.get(node.name) ?? IDLE;
  const taken = (node, resource) => loadOf(node)[resource].used ?? loadOf(node)[resource].asked;
  const share = (key, label, shown) => ({
    key, label, minor: true, wide: "minmax(132px, 1.5fr)", value: (node) => -taken(node, key) / (node.allocatable[key] || 1),
    cell: (node) => {
      if (!seesAllPods(app.live) && loadOf(node)[key].used === undefined) return "";
      const words = `${shown(taken(node, key))} / ${shown(node.allocatable[key])}`;
      return el("span", { class: "share" }, words, meter(taken(node, key), node.allocatable[key], words));
    },
  });
  const table = new Table(t("nav.nodes"), [
    nameColumn((node) => (seesAllPods(app.live) ? `${cores(taken(node, "cpu"))} CPU · ${bytes(taken(node, "memory"))} · ${t("count.pods", { n: loadOf(node).pods })}` : "")),
    stateColumn((node) => stateOf(app.live, node)),
    { key: "roles", label: t("column.roles"), minor: true, spare: true, wide: "minmax(0, 1.4fr)", value: (node) => node.roles.join(), cell: (node) => foreign(node.roles.join(", "), 200) },
    share("cpu", "CPU", cores),
    share("memory", t("memory"), bytes),
    { key: "pods", label: t("pods"), minor: true, spare: true, wide: "64px", end: true, value: (node) => loadOf(node).pods, cell: (node) => (seesAllPods(app.live) ? number(loadOf(node).pods) : "") },
    { key: "version", label: t("column.version"), minor: true, spare: true, wide: "minmax(0, 1fr)", value: (node) => node.version, cell: (node) => foreign(node.version, 60) },
    { ...ageColumn(), spare: true },
  ], (node) => link(kindOf("nodes"), "-", node.name), { by: "status" });

  function draw() {
    const store = app.live.store("nodes");
    load = loads(app.live.store("pods").all.values(), app.live.measured());
    listing.show(el("h1", {}, t("nav.nodes")), table, [...store.all.values()], store);
  }

  return { title: t("nav.nodes"), draw, finds: () => table.top() };
}

/** Render the CPU, memory and Pod capacity of one or all nodes. `load` comes from `loads`; unknown totals in `all` are 0. */
export function capacity(load, all) {
  const of = (resource, amount, shown) => (all[resource] ? t("capacity.of", { amount: shown(amount), all: shown(all[resource]) }) : shown(amount));
  const row = (title, resource, shown) => {
    const { asked, used } = load[resource];
    const words = used === undefined ? t("capacity.asked", { amount: of(resource, asked, shown) }) : `${t("capacity.used", { amount: of(resource, used, shown) })} · ${t("capacity.asked", { amount: shown(asked) })}`;
    return gauge(title, words, all[resource] ? (used ?? asked) / all[resource] : null);
  };
  return section(t("overview.capacity"), el("div", { class: "gauges" }, row("CPU", "cpu", cores), row(t("memory"), "memory", bytes), gauge(t("pods"), of("pods", load.pods, number), all.pods ? load.pods / all.pods : null)));
}

export function nodeFacts(app, node, charts) {
  const { metadata: { name }, status = {}, spec = {} } = node;
  const pods = app.live.all("pods").filter((pod) => pod.node === name);
  return [
    seesAllPods(app.live) ? capacity(loads(pods, app.live.measured()).get(name) ?? IDLE, nodeRecord(node).allocatable) : null,
    charts,
    section(t("pods"), podList(app.live, (pod) => pod.node === name, { isOfNode: true })),
    conditions(node),
    section(t("node.machine"), facts([
      ["kubelet", status.nodeInfo?.kubeletVersion], [t("node.system"), status.nodeInfo?.osImage], [t("node.kernel"), status.nodeInfo?.kernelVersion], [t("node.runtime"), status.nodeInfo?.containerRuntimeVersion],
      [t("node.addresses"), (status.addresses ?? []).map((address) => `${address.type} ${address.address}`).join(", ")],
      [t("field.taints"), (spec.taints ?? []).map((taint) => `${taint.key}${taint.value ? `=${taint.value}` : ""}:${taint.effect}`).join(", ")],
    ])),
  ];
}

/** Return each node's Pod count, requests and usage. */
function loads(pods, usage) {
  const byNode = new Map();
  for (const pod of pods) {
    if (!pod.node || pod.isDone) continue;
    if (!byNode.has(pod.node)) byNode.set(pod.node, { pods: 0, cpu: { asked: 0 }, memory: { asked: 0 } });
    const load = byNode.get(pod.node);
    load.pods += 1;
    for (const resource of ["cpu", "memory"]) load[resource].asked += pod.requests[resource];
  }
  for (const [name, used] of usage?.nodes ?? []) {
    if (!byNode.has(name)) byNode.set(name, { pods: 0, cpu: { asked: 0 }, memory: { asked: 0 } });
    for (const resource of ["cpu", "memory"]) byNode.get(name)[resource].used = used[resource];
  }
  return byNode;
}

