// Node status and capacity.

import { el, foreign } from "./dom.js";
import { kindOf, link } from "./kinds.js";
import { Listing } from "./listing.js";
import { conditions, facts, gauge, meter, section } from "./components.js";
import { podList } from "./pod_list.js";
import { bytes, cores } from "./quantities.js";
import { nodeRecord } from "./records.js";
import { Table, ageColumn, nameColumn, stateColumn } from "./table.js";
import { number, t } from "./i18n.js";

const IDLE = { pods: 0, cpu: { asked: 0 }, memory: { asked: 0 } };

export function nodesPage(app, root) {
  let load = new Map();
  const listing = new Listing(app, root, t("nav.nodes"));
  const loadOf = (one) => load.get(one.name) ?? IDLE;
  const taken = (one, resource) => loadOf(one)[resource].used ?? loadOf(one)[resource].asked;
  const share = (key, label, shown) => ({
    key, label, minor: true, wide: "minmax(132px, 1.5fr)", value: (one) => -taken(one, key) / (one.allocatable[key] || 1),
    cell: (one) => {
      const words = `${shown(taken(one, key))} / ${shown(one.allocatable[key])}`;
      return el("span", { class: "share" }, words, meter(taken(one, key), one.allocatable[key], words));
    },
  });
  const table = new Table(t("nav.nodes"), [
    nameColumn((one) => `${cores(taken(one, "cpu"))} CPU · ${bytes(taken(one, "memory"))} · ${t("count.pods", { n: loadOf(one).pods })}`),
    stateColumn((one) => one.state),
    { key: "roles", label: t("column.roles"), minor: true, spare: true, wide: "minmax(0, 1.4fr)", value: (one) => one.roles.join(), cell: (one) => foreign(one.roles.join(", "), 200) },
    share("cpu", "CPU", cores),
    share("memory", t("memory"), bytes),
    { key: "pods", label: t("pods"), minor: true, spare: true, wide: "64px", end: true, value: (one) => loadOf(one).pods, cell: (one) => number(loadOf(one).pods) },
    { key: "version", label: t("column.version"), minor: true, spare: true, wide: "minmax(0, 1fr)", value: (one) => one.version, cell: (one) => foreign(one.version, 60) },
    { ...ageColumn(), spare: true },
  ], (one) => link(kindOf("nodes"), "-", one.name), { by: "status" });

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
  const pods = [...app.live.store("pods").all.values()].filter((one) => one.node === name);
  return [
    capacity(loads(pods, app.live.measured()).get(name) ?? IDLE, nodeRecord(node).allocatable),
    charts,
    section(t("pods"), podList(pods, app.live.measured(), { isOfNode: true })),
    conditions(node),
    section(t("node.machine"), facts([
      ["kubelet", status.nodeInfo?.kubeletVersion], [t("node.system"), status.nodeInfo?.osImage], [t("node.kernel"), status.nodeInfo?.kernelVersion], [t("node.runtime"), status.nodeInfo?.containerRuntimeVersion],
      [t("node.addresses"), (status.addresses ?? []).map((one) => `${one.type} ${one.address}`).join(", ")],
      [t("field.taints"), (spec.taints ?? []).map((one) => `${one.key}${one.value ? `=${one.value}` : ""}:${one.effect}`).join(", ")],
    ])),
  ];
}

/** Return each node's Pod count, requests and usage. */
function loads(pods, usage) {
  const found = new Map();
  for (const pod of pods) {
    if (!pod.node || pod.isDone) continue;
    if (!found.has(pod.node)) found.set(pod.node, { pods: 0, cpu: { asked: 0 }, memory: { asked: 0 } });
    const load = found.get(pod.node);
    load.pods += 1;
    for (const resource of ["cpu", "memory"]) load[resource].asked += pod.requests[resource];
  }
  for (const [name, used] of usage?.nodes ?? []) {
    if (!found.has(name)) found.set(name, { pods: 0, cpu: { asked: 0 }, memory: { asked: 0 } });
    for (const resource of ["cpu", "memory"]) found.get(name)[resource].used = used[resource];
  }
  return found;
}

