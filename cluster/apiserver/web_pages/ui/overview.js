// The overview page: problems, capacity and recent warnings.

import { now } from "./clock.js";
import { el, foreign, update } from "./dom.js";
import { History } from "./history.js";
import { WORKLOADS, byKind, kindOf, link } from "./kinds.js";
import { capacity } from "./nodes.js";
import { section } from "./components.js";
import { fullestQuotas } from "./quotas.js";
import { problemView } from "./problems.js";
import { number, stamp, t } from "./i18n.js";

const SHOWN = 8;
const WARNINGS = 5;
const CHANGES = 6;
const DAY = 86_400_000;
const COUNTED = ["pods", "nodes", ...WORKLOADS];

export function overviewPage(app, root) {
  let all = false;
  const history = new History(app, { namespace: app.scope }, () => draw());

  function draw() {
    const pods = app.live.store("pods");
    const nodes = app.live.store("nodes");
    const workloads = WORKLOADS.flatMap((plural) => app.live.all(plural));
    const { problems } = app.live;
    if (pods.state === "forbidden" && problems.inNamespaces.state === "forbidden") {
      update(root, el("h1", { class: "sentence" }, t("overview.choose")), el("p", { class: "lead" }, t(app.scope ? "overview.closed" : "overview.name", { namespace: app.scope })));
      return;
    }
    const isCounted = COUNTED.map((plural) => app.live.store(plural)).every((store) => store.whole || store.state === "forbidden");
    const { groups, verdict } = problems;
    const shown = all ? groups : groups.slice(0, SHOWN);
    update(root,
      el("h1", { class: "sentence", "data-known": String(problems.isKnown), "data-loaded": String(problems.isLoaded) }, problemView.say(verdict)),
      el("p", { class: "lead" }, isCounted ? summary(pods, nodes, workloads) : t("list.loading")),
      problemView.doubts(problems.doubts),
      problemView.groups(shown),
      groups.length > shown.length ? el("button", { type: "button", class: "show-more", onclick: () => { all = true; draw(); } }, t("overview.more", { n: groups.length - shown.length })) : null,
      el("div", { class: "below", "data-key": "below" }, isCounted && pods.whole ? capacitySection(pods, nodes, app.live.measured(), app.scope) : null, history.show(), fullestQuotas(app.live.all("resourcequotas")),
        el("div", { class: "two" }, warnings(app.live.store("events")), changes(workloads))));
  }

  function summary(pods, nodes, workloads) {
    const parts = [t("count.workloads", { n: number(workloads.filter((workload) => workload.owner?.kind !== "CronJob").length) }), t("count.pods", { n: number(pods.all.size) })];
    if (nodes.whole) parts.push(t("count.nodes", { n: number(nodes.all.size) }));
    return parts.join(" · ") + (app.scope ? ` · ${app.scope}` : "");
  }

  return { title: t("nav.overview"), draw, close: () => history.close() };
}

const isRecent = (change) => change && now() - Date.parse(change.time) < DAY;

/** Render recent changes to workloads, the most common cause of problems. */
function changes(workloads) {
  const recent = workloads.filter((workload) => !workload.owner && isRecent(workload.changed)).sort((a, b) => (a.changed.time < b.changed.time ? 1 : -1)).slice(0, CHANGES);
  return recent.length ? section(t("overview.changes"), el("ul", { class: "events" }, recent.map((workload) => el("li", { "data-key": workload.key }, stamp(workload.changed.time, { plain: true }),
    el("span", {}, el("a", { href: link(kindOf(workload.kind), workload.namespace, workload.name) }, foreign(workload.name, 253)),
      el("span", { class: "message" }, workload.namespace, " · ", t(workload.changed.time === workload.created ? "overview.made" : "overview.by", { manager: workload.changed.by }))))))) : null;
}

function capacitySection(pods, nodes, usage, scope) {
  const ready = [...nodes.all.values()].filter((node) => node.isReady);
  const running = [...pods.all.values()].filter((pod) => pod.node && !pod.isDone);
  const sum = (list, value) => list.reduce((total, item) => total + value(item), 0);
  const measured = [scope ? null : usage?.nodes, usage?.pods].find((samples) => samples?.size);
  const load = (resource) => ({ asked: sum(running, (pod) => pod.requests[resource]), used: measured && sum([...measured.values()], (sample) => sample[resource]) });
  const all = Object.fromEntries(["cpu", "memory", "pods"].map((resource) => [resource, sum(ready, (node) => node.allocatable[resource])]));
  return capacity({ pods: running.length, cpu: load("cpu"), memory: load("memory") }, all);
}

function warnings(events) {
  if (events.state === "forbidden") return null;
  const same = new Map(); // show only the latest of identical warnings
  for (const event of [...events.all.values()].filter((candidate) => candidate.type !== "Normal").sort((a, b) => (a.time < b.time ? 1 : -1))) {
    const key = `${event.reason} ${event.message.replaceAll(event.about.name, "").replace(/\([-0-9a-f]{36}\)/, "")}`;
    if (same.has(key)) same.get(key).more.add(event.about.name);
    else same.set(key, { ...event, more: new Set() });
  }
  const latest = [...same.values()].slice(0, WARNINGS);
  return section(t("overview.warnings"), latest.length
    ? el("ul", { class: "events" }, latest.map((event) => {
      const kind = byKind(event.about.kind);
      const about = foreign(event.about.name, 253);
      const more = [...event.more].filter((name) => name !== event.about.name).length;
      return el("li", { "data-key": event.key }, stamp(event.time, { plain: true }),
        el("span", {}, kind ? el("a", { href: link(kind, event.about.namespace || "-", event.about.name, "events") }, about) : about, more ? el("span", { class: "hint" }, ` ${t("overview.others", { n: more })}`) : null, el("span", { class: "message" }, foreign(event.message, 300))));
    }))
    : el("p", { class: "nothing" }, events.whole ? t("overview.noWarnings") : t("list.loading")));
}
