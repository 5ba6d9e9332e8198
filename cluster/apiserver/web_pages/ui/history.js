// CPU and memory history from the cluster's Prometheus, if it exists and the user may query it.

import { now } from "./clock.js";
import { el, gathered } from "./dom.js";
import { bytes, cores } from "./quantities.js";
import { language, number, t } from "./i18n.js";

const PAGE = "/prometheus/api/v1/query_range";
const SPANS = { hour: 3600, day: 86_400, weeks: 15 * 86_400 }; // seconds
const POINTS = 160;
const EVERY = 60_000; // ms
const [WIDTH, HEIGHT] = [600, 96];
const CPU = "node_namespace_pod_container:container_cpu_usage_seconds_total:sum_rate5m";
const MEMORY = "node_namespace_pod_container:container_memory_working_set_bytes";
const OF_WORKLOADS = "namespace_workload_pod:kube_pod_owner:relabel";
const READY = { deployments: "kube_deployment_status_replicas_available", statefulsets: "kube_statefulset_status_replicas_ready" };

const labels = (given) => `{${Object.entries(given).map(([name, value]) => `${name}=${JSON.stringify(value)}`).join(",")}}`;

/** Whether the API server proxies a Prometheus. */
export const IS_MONITORED = document.documentElement.dataset.history !== undefined;

/** The kinds that have usage history. */
export const HAVE_HISTORY = new Set(["pods", "nodes", "deployments", "statefulsets", "daemonsets"]);

/** Return the Prometheus queries for an object, or for all Pods in one or all namespaces. Pure. */
export function queriesOf({ kind = null, namespace = "", name = "" }) {
  const within = namespace ? { namespace } : {};
  if (kind?.name === "nodes") {
    const selector = labels({ instance: name });
    return { cpu: `sum(instance:node_cpu_utilisation:rate5m${selector} * instance:node_num_cpu:sum${selector})`, memory: `sum(node_memory_MemTotal_bytes${selector} - node_memory_MemAvailable_bytes${selector})` };
  }
  if (kind?.name === "pods") return { cpu: `sum(${CPU}${labels({ namespace, pod: name })})`, memory: `sum(${MEMORY}${labels({ namespace, pod: name })})` };
  if (!kind) return { cpu: `sum(${CPU}${labels(within)})`, memory: `sum(${MEMORY}${labels(within)})` };
  const pods = `* on (namespace, pod) group_left () group by (namespace, pod) (${OF_WORKLOADS}${labels({ ...within, workload: name, workload_type: kind.kind.toLowerCase() })})`;
  const ready = READY[kind.name] && `max(${READY[kind.name]}${labels({ ...within, [kind.kind.toLowerCase()]: name })})`;
  return { cpu: `sum(${CPU}${labels(within)} ${pods})`, memory: `sum(${MEMORY}${labels(within)} ${pods})`, ready };
}

/** Convert `[[seconds, value]]` to SVG paths `{line, area}`, with gaps for missing data. A single point is a dot. Pure. */
export function pathsOf(points, { start, end, step, most }) {
  const stretches = [];
  let last = -Infinity;
  for (const [time, value] of points) {
    if (time - last > step * 2.5) stretches.push([]);
    last = time;
    stretches.at(-1).push([((time - start) / (end - start)) * WIDTH, HEIGHT - (value / most) * (HEIGHT - 4)].map((coordinate) => coordinate.toFixed(1)));
  }
  const lines = stretches.map((stretch) => stretch.map((point) => point.join(" ")).join("L"));
  return { line: lines.map((line) => `M${line}h0`).join(""), area: stretches.map((stretch, at) => `M${stretch[0][0]} ${HEIGHT}L${lines[at]}L${stretch.at(-1)[0]} ${HEIGHT}Z`).join("") };
}

export class History {
  #series = null;
  #span = "hour";
  #may = false;
  #at = null; // the time under the pointer

  /** `target`: as for `queriesOf`. `redraw` is called when new data arrives. */
  constructor(app, target, redraw) {
    this.app = app;
    this.title = t(target.kind ? "history.title" : "history.ofPods");
    this.queries = queriesOf(target);
    this.redraw = gathered(redraw, 16);
    this.api = app.api.again();
    if (IS_MONITORED) this.#begin();
  }

  close() {
    clearInterval(this.timer);
    this.api.close();
  }

  async #begin() {
    this.#may = await this.app.rights.mayRead(PAGE);
    if (!this.#may || this.api.closed) return;
    this.timer = setInterval(() => { if (!document.hidden) this.#read(); }, EVERY);
    await this.#read();
  }

  async #read() {
    const span = this.#span;
    const end = Math.floor(now() / 1000);
    const start = end - SPANS[span];
    const step = Math.max(30, Math.round(SPANS[span] / POINTS));
    const ask = async (query) => {
      const answer = await this.api.request(`${PAGE}?${new URLSearchParams({ query, start, end, step })}`);
      return (answer.data?.result?.[0]?.values ?? []).map(([time, value]) => [time, Number(value)]).filter(([, value]) => Number.isFinite(value));
    };
    try {
      const [cpu, memory, ready] = await Promise.all(["cpu", "memory", "ready"].map((metric) => (this.queries[metric] ? ask(this.queries[metric]) : [])));
      if (span === this.#span) this.#series = { start, end, step, cpu, memory, ready };
    } catch (error) {
      if (error.code === undefined) throw error;
      this.#series = null; // Prometheus is down, which has its own alert
    }
    this.redraw();
  }

  /** Return the history section, or null if there is nothing to show. */
  show() {
    if (!this.#series || (!this.#series.cpu.length && !this.#series.memory.length && this.#span === "hour")) return null;
    const choose = (span) => {
      this.#span = span;
      this.#read();
    };
    const spans = el("div", { class: "choice", role: "group", "aria-label": t("history.span") }, Object.keys(SPANS).map((span) => el("button", { type: "button", "aria-pressed": String(span === this.#span), onclick: () => choose(span) }, t(`history.${span}`))));
    return el("section", { "data-key": "history" }, el("div", { class: "part-head" }, el("h2", {}, this.title), spans),
      el("div", { class: "charts" }, this.#chart("CPU", "cpu", cores), this.#chart(t("memory"), "memory", bytes), this.#series.ready.length ? this.#chart(t("history.ready"), "ready", number) : null));
  }

  #chart(title, resource, shown) {
    const points = this.#series[resource];
    const { start, end } = this.#series;
    const highest = Math.max(...points.map(([, value]) => value), 0);
    const most = highest * 1.1 || 1;
    const words = points.length ? t("history.words", { now: shown(points.at(-1)[1]), most: shown(highest) }) : t("history.none");
    const pointed = this.#at === null ? null : points.reduce((best, point) => (!best || Math.abs(point[0] - this.#at) < Math.abs(best[0] - this.#at) ? point : best), null);
    const clock = (seconds) => new Date(seconds * 1000).toLocaleString(language, this.#span === "weeks" ? { month: "short", day: "numeric" } : { hour: "2-digit", minute: "2-digit" });
    const { line, area } = pathsOf(points, { ...this.#series, most });
    const drawing = svg("svg", { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", role: "img", "aria-label": `${title}: ${words}` },
      svg("path", { class: "chart-area", d: area }), svg("path", { class: "chart-line", d: line }),
      pointed ? svg("path", { class: "chart-at", d: `M${(((pointed[0] - start) / (end - start)) * WIDTH).toFixed(1)} 0V${HEIGHT}` }) : null);
    const frame = el("div", { class: "chart-frame" }, drawing);
    frame.onpointermove = (event) => {
      const { left, width } = event.currentTarget.getBoundingClientRect();
      this.#at = start + ((event.clientX - left) / width) * (end - start);
      this.redraw();
    };
    frame.onpointerleave = () => {
      this.#at = null;
      this.redraw();
    };
    return el("figure", { class: "chart" },
      el("figcaption", {}, el("span", { class: "name" }, title), el("span", { class: "amount" }, pointed ? `${shown(pointed[1])} · ${clock(pointed[0])}` : words)),
      frame, el("div", { class: "chart-times", "aria-hidden": "true" }, el("span", {}, clock(start)), el("span", {}, t("history.now"))));
  }
}

function svg(tag, given, ...children) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(given)) element.setAttribute(name, value);
  element.append(...children.filter(Boolean));
  return element;
}
