// The overview page: problems, capacity and recent warnings.

import { el, foreign, update } from "./dom.js";
import { History } from "./history.js";
import { WORKLOADS, byKind, kindOf, link } from "./kinds.js";
import { statesNow } from "./network.js";
import { capacity } from "./nodes.js";
import { section, why } from "./components.js";
import { fullestQuotas } from "./quotas.js";
import { otherProblems, troubles } from "./problems.js";
import { age, number, stamp, t } from "./i18n.js";

const SHOWN = 8;
const WARNINGS = 5;
const CHANGES = 6;
const DAY = 86_400_000;
const CHECKED_KINDS = ["pods", "nodes", ...WORKLOADS, "ingresses", "persistentvolumeclaims", "horizontalpodautoscalers"];

export function overviewPage(app, root) {
  let all = false;
  const history = new History(app, { namespace: app.scope }, () => draw());
  const of = (name) => [...app.live.store(name).all.values()];

  function draw() {
    const pods = app.live.store("pods");
    const nodes = app.live.store("nodes");
    const workloads = WORKLOADS.flatMap(of);
    if (pods.state === "forbidden") {
      update(root, el("h1", { class: "sentence" }, t("overview.choose")), el("p", { class: "lead" }, t(app.scope ? "overview.closed" : "overview.name", { namespace: app.scope })));
      return;
    }
    const isKnown = CHECKED_KINDS.map((one) => app.live.store(one)).every((one) => one.whole || one.state === "forbidden");
    const usage = app.live.measured();
    const ingresses = of("ingresses");
    const others = otherProblems({ claims: of("persistentvolumeclaims"), scalers: of("horizontalpodautoscalers"), ingresses, events: of("events"), stateOf: ingresses.length ? statesNow(app.live) : null });
    const found = troubles({ pods: of("pods"), workloads, nodes: of("nodes"), others });
    const shown = all ? found : found.slice(0, SHOWN);
    const sentence = found.length ? t("overview.needs", { n: found.length }) : isKnown ? t("overview.well") : t("overview.looking");
    update(root,
      el("h1", { class: "sentence" }, sentence),
      el("p", { class: "lead" }, isKnown ? summary(pods, nodes, workloads) : t("list.loading")),
      found.length ? el("ol", { class: "troubles" }, shown.map(trouble)) : null,
      found.length > shown.length ? el("button", { type: "button", onclick: () => { all = true; draw(); } }, t("overview.more", { n: found.length - shown.length })) : null,
      el("div", { class: "below" }, isKnown ? capacitySection(pods, nodes, usage) : null, history.show(), fullestQuotas(of("resourcequotas")),
        el("div", { class: "two" }, warnings(app.live.store("events")), changes(workloads))));
  }

  function summary(pods, nodes, workloads) {
    const parts = [t("count.workloads", { n: number(workloads.filter((one) => one.owner?.kind !== "CronJob").length) }), t("count.pods", { n: number(pods.all.size) })];
    if (nodes.whole) parts.push(t("count.nodes", { n: number(nodes.all.size) }));
    return parts.join(" · ") + (app.scope ? ` · ${app.scope}` : "");
  }

  return { title: t("nav.overview"), draw, close: () => history.close() };
}

function trouble(one) {
  return el("li", { "data-key": one.key, "data-tone": one.tone },
    el("a", { class: "trouble", href: one.href },
      el("span", { class: "what" }, foreign(one.name, 253), el("span", { class: "kind" }, [
        one.kind, one.namespace, one.all > 1 && t("overview.ofPods", { bad: one.bad, n: one.all }), isRecent(one.changed) && t("overview.changed", { age: age(one.changed.time) }),
      ].filter(Boolean).join(" · "))),
      why(one.cause)),
    el("span", { class: "aside" }, stamp(one.since), one.log ? el("a", { href: one.log }, t("overview.log")) : null));
}

const isRecent = (change) => change && Date.now() - Date.parse(change.time) < DAY;

/** Render recent changes to workloads, the most common cause of problems. */
function changes(workloads) {
  const found = workloads.filter((one) => !one.owner && isRecent(one.changed)).sort((a, b) => (a.changed.time < b.changed.time ? 1 : -1)).slice(0, CHANGES);
  return found.length ? section(t("overview.changes"), el("ul", { class: "events" }, found.map((one) => el("li", { "data-key": one.key }, stamp(one.changed.time, { plain: true }),
    el("span", {}, el("a", { href: link(kindOf(one.kind), one.namespace, one.name) }, foreign(one.name, 253)),
      el("span", { class: "message" }, one.namespace, " · ", t(one.changed.time === one.created ? "overview.made" : "overview.by", { manager: one.changed.by }))))))) : null;
}

function capacitySection(pods, nodes, usage) {
  const ready = [...nodes.all.values()].filter((one) => one.isReady);
  const running = [...pods.all.values()].filter((one) => one.node && !one.isDone);
  const sum = (list, value) => list.reduce((total, one) => total + value(one), 0);
  const measured = [usage?.nodes, usage?.pods].find((one) => one?.size);
  const load = (resource) => ({ asked: sum(running, (one) => one.requests[resource]), used: measured && sum([...measured.values()], (one) => one[resource]) });
  const all = Object.fromEntries(["cpu", "memory", "pods"].map((resource) => [resource, sum(ready, (one) => one.allocatable[resource])]));
  return capacity({ pods: running.length, cpu: load("cpu"), memory: load("memory") }, all);
}

function warnings(events) {
  if (events.state === "forbidden") return null;
  const same = new Map(); // show only the latest of identical warnings
  for (const one of [...events.all.values()].filter((each) => each.type !== "Normal").sort((a, b) => (a.time < b.time ? 1 : -1))) {
    const key = `${one.reason} ${one.message.replaceAll(one.about.name, "").replace(/\([-0-9a-f]{36}\)/, "")}`;
    if (same.has(key)) same.get(key).more.add(one.about.name);
    else same.set(key, { ...one, more: new Set() });
  }
  const found = [...same.values()].slice(0, WARNINGS);
  return section(t("overview.warnings"), found.length
    ? el("ul", { class: "events" }, found.map((one) => {
      const kind = byKind(one.about.kind);
      const about = foreign(one.about.name, 253);
      const more = [...one.more].filter((name) => name !== one.about.name).length;
      return el("li", { "data-key": one.key }, stamp(one.time, { plain: true }),
        el("span", {}, kind ? el("a", { href: link(kind, one.about.namespace || "-", one.about.name, "events") }, about) : about, more ? el("span", { class: "hint" }, ` ${t("overview.others", { n: more })}`) : null, el("span", { class: "message" }, foreign(one.message, 300))));
    }))
    : el("p", { class: "nothing" }, events.whole ? t("overview.noWarnings") : t("list.loading")));
}
