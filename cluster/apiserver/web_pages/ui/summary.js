// An object's summary tab: its main details and its Pods.

import { where } from "./api.js";
import { bindingFacts, roleFacts } from "./access.js";
import { autoscalerFacts, autoscalerOf } from "./autoscaler.js";
import { Data, copy } from "./data.js";
import { el, foreign, update } from "./dom.js";
import { Fullness } from "./volume_usage.js";
import { HAVE_HISTORY, History } from "./history.js";
import { byKind, kindOf, link } from "./kinds.js";
import { ingressFacts, serviceFacts } from "./network.js";
import { nodeFacts } from "./nodes.js";
import { action, conditions, facts, mark, section } from "./components.js";
import { podList } from "./pod_list.js";
import { Polled } from "./polling.js";
import { printed } from "./printer_columns.js";
import { problemSection } from "./problems.js";
import { bytes, cores, quantity } from "./quantities.js";
import { quotaFacts } from "./quotas.js";
import { ownerOf, podRecord, workloadRecord } from "./records.js";
import { REVISED, Revisions } from "./revisions.js";
import { stateOf } from "./states.js";
import { claimFacts } from "./storage.js";
import { number, stamp, t } from "./i18n.js";

const HAS_SCALER = new Set(["deployments", "statefulsets", "replicasets"]);
const FACTS = {
  cronjobs: cronJobFacts, horizontalpodautoscalers: autoscalerFacts, ingresses: ingressFacts, services: serviceFacts, resourcequotas: quotaFacts,
  roles: roleFacts, clusterroles: roleFacts, rolebindings: bindingFacts, clusterrolebindings: bindingFacts,
};

export function summaryTab(app, root, target) {
  let shown = [null, []];
  const own = ownParts(app, target, () => draw(...shown));

  function draw(object, problems) {
    shown = [object, problems];
    update(root, object && el("div", { class: "summary" }, problemSection(app.live.problems, problems), own.show(object), about(object, target.kind.name === "secrets")));
  }

  return { draw, close: own.close };
}

/** Return `{show(object), close}` for the sections specific to this kind. */
function ownParts(app, target, redraw) {
  const { kind } = target;
  if (Object.hasOwn(FACTS, kind.name)) return { show: (object) => FACTS[kind.name](app, object) };
  if (kind.name === "configmaps" || kind.name === "secrets") {
    const data = new Data(kind.name === "secrets", redraw);
    return { show: (object) => data.show(object) };
  }
  if (kind.name === "persistentvolumeclaims") {
    const fullness = new Fullness(app, target, redraw);
    return { show: (object) => claimFacts(app, object, fullness), close: () => fullness.close() };
  }
  if (!HAVE_HISTORY.has(kind.name) && kind.name !== "jobs" && kind.name !== "replicasets") return anyKind(app, target, redraw);
  const history = HAVE_HISTORY.has(kind.name) ? new History(app, target, redraw) : null;
  const revisions = REVISED.has(kind.name) ? new Revisions(app, target, redraw) : null;
  const show = {
    nodes: (node) => nodeFacts(app, node, history.show()),
    pods: (pod) => [podFacts(app, pod), history.show()],
  }[kind.name] ?? ((object) => [
    workloadFacts(object, kind), HAS_SCALER.has(kind.name) ? autoscalerOf(app, target) : null, history?.show(), podsOf(app, object, kind), revisions?.show(object),
  ]);
  return { show, close: () => history?.close() };
}

/** Render the `kubectl get` columns and the conditions of an object of any kind. */
function anyKind(app, { kind, namespace, name }, redraw) {
  const polled = new Polled(app, async (api) => (await app.rights.may("list", kind, { namespace }) ? printed(api, kind, namespace, where("metadata.name", name)) : null), redraw, 5000);
  const show = (object) => {
    const { names = [], rows: [row] = [] } = polled.value ?? {};
    return [row?.cells.some(Boolean) ? section(t("summary.about"), facts(names.map((heading, at) => [foreign(heading, 63), row.cells[at]]))) : null, conditions(object)];
  };
  return { show, close: () => polled.close() };
}

/** Return a workload's Pods from the cache. */
function podsOf(app, { metadata: { namespace, name } }, { kind }) {
  const isOwn = (pod) => (kind === "ReplicaSet" ? pod.controller === name : pod.owner?.kind === kind && pod.owner.name === name);
  return section(t("pods"), podList(app.live, (pod) => pod.namespace === namespace && isOwn(pod)));
}

const images = (record) => [t("field.image"), record.images.map((image) => el("div", {}, foreign(image, 600)))];

function cronJobFacts(app, cronJob) {
  const { metadata, spec, status = {} } = cronJob;
  const jobs = app.live.all("jobs").filter((job) => job.owner?.uid === metadata.uid).sort((a, b) => (a.created < b.created ? 1 : -1));
  const row = (job) => el("li", { "data-key": job.key }, el("a", { href: link(kindOf("jobs"), job.namespace, job.name) }, foreign(job.name, 253)), el("span", { class: "hint" }, stamp(job.created)), mark(stateOf(app.live, job)));
  return [
    section(t("summary.about"), facts([
      images(workloadRecord("cronjobs")(cronJob)),
      [t("cron.schedule"), [el("code", {}, foreign(spec.schedule, 200)), " ", el("span", { class: "hint" }, foreign(spec.timeZone, 100))]],
      [t("cron.last"), stamp(status.lastScheduleTime)], [t("cron.success"), stamp(status.lastSuccessfulTime)],
    ])),
    section(t("cron.jobs"), jobs.length ? el("ul", { class: "ways" }, jobs.map(row)) : el("p", { class: "nothing" }, t("cron.none"))),
  ];
}

function workloadFacts(object, kind) {
  const record = workloadRecord(kind.name)(object);
  const { strategy, updateStrategy } = object.spec;
  return section(t("summary.about"), facts([
    images(record),
    [t(kind.name === "jobs" ? "pods" : "column.replicas"), [t(kind.name === "jobs" ? "summary.completions" : "summary.replicas", { ready: record.ready, n: record.wanted })]],
    [t("summary.strategy"), (strategy ?? updateStrategy)?.type],
    [t("summary.changed"), record.changed && [stamp(record.changed.time), " ", el("span", { class: "hint" }, foreign(record.changed.by, 128))]],
  ]));
}

function podFacts(app, pod) {
  const record = podRecord(pod);
  const owner = ownerOf(pod);
  const ownerKind = owner && byKind(owner.kind);
  const used = app.live.measured()?.pods.get(`${record.namespace}/${record.name}`);
  const status = pod.status ?? {};
  const { tone } = stateOf(app.live, record);
  const node = record.node && el("a", { href: link(kindOf("nodes"), "-", record.node) }, foreign(record.node, 253));
  return [
    section(t("summary.containers"), el("ul", { class: "containers" }, [...(pod.spec.initContainers ?? []), ...pod.spec.containers].map((containerSpec) => container(pod, containerSpec, status, used, tone)))),
    section(t("summary.about"), facts([
      [t("summary.partOf"), owner && (ownerKind ? el("a", { href: link(ownerKind, record.namespace, owner.name) }, `${owner.kind} `, foreign(owner.name, 253)) : `${owner.kind} ${owner.name}`)],
      [t("field.node"), node],
      ["IP", status.podIP],
      ["ServiceAccount", pod.spec.serviceAccountName],
      [t("summary.volumes"), (pod.spec.volumes ?? []).filter((podVolume) => !podVolume.projected).map(volume(record.namespace))],
    ])),
  ];
}

/** Offer a `kubectl port-forward` command to copy, because a browser cannot open local ports. */
function forward({ metadata }, port) {
  return action(t("summary.forward"), () => copy(`kubectl port-forward -n ${metadata.namespace} pod/${metadata.name} ${port}`), { small: true });
}

function container(pod, spec, status, used, podTone) {
  const reported = [...(status.containerStatuses ?? []), ...(status.initContainerStatuses ?? [])].find((containerStatus) => containerStatus.name === spec.name) ?? {};
  const [word, detail] = Object.entries(reported.state ?? {})[0] ?? ["waiting", {}];
  const isWell = reported.ready || detail.exitCode === 0;
  const tone = (word === "running" && podTone === "good") || !isWell ? podTone : "quiet";
  const amounts = used?.containers.find((sample) => sample.name === spec.name);
  const row = (name, resource, shown) => {
    const limit = spec.resources?.limits?.[resource];
    const asked = spec.resources?.requests?.[resource];
    const words = [amounts && t("capacity.used", { amount: shown(amounts[resource]) }), asked && t("capacity.asked", { amount: shown(quantity(asked)) }), limit && t("summary.limit", { amount: shown(quantity(limit)) })].filter(Boolean).join(" · ");
    return words ? [name, [words]] : [name, ""];
  };
  const last = reported.lastState?.terminated;
  return el("li", { "data-key": spec.name },
    el("h3", {}, foreign(spec.name, 63), " ", el("span", { class: "state", "data-tone": tone }, detail.reason ? foreign(detail.reason, 100) : t(`container.${word}`))),
    facts([
      [t("field.image"), spec.image],
      [t("column.restarts"), reported.restartCount ? number(reported.restartCount) : ""],
      [t("summary.lastEnd"), last && [t("summary.exitCode", { code: last.exitCode }), " ", el("span", { class: "hint" }, foreign(last.reason, 100), last.finishedAt ? [" · ", stamp(last.finishedAt)] : null)]],
      row("CPU", "cpu", cores), row(t("memory"), "memory", bytes),
      [t("field.ports"), (spec.ports ?? []).map((port) => el("div", {}, `${port.containerPort} ${port.name ?? ""} `, forward(pod, port.containerPort)))],
      [t("field.command"), [...(spec.command ?? []), ...(spec.args ?? [])].join(" ")],
    ]));
}

function volume(namespace) {
  const places = { configMap: ["configmaps", "name"], secret: ["secrets", "secretName"], persistentVolumeClaim: ["persistentvolumeclaims", "claimName"] };
  return (podVolume) => {
    const [type] = Object.keys(podVolume).filter((key) => key !== "name");
    const [plural, field] = places[type] ?? [];
    const name = plural && podVolume[type][field];
    return el("div", {}, foreign(podVolume.name, 63), " ", el("span", { class: "hint" }, type ?? "emptyDir", " "), name ? el("a", { href: link(kindOf(plural), namespace, name) }, foreign(name, 253)) : null);
  };
}

/** Render the metadata. Tools copy a Secret's manifest into its annotations, so their values are in the YAML tab only. */
function about({ metadata }, isSecret) {
  const pairs = (values = {}, isCovered = false) => Object.entries(values).filter(([key]) => key !== "kubectl.kubernetes.io/last-applied-configuration")
    .map(([key, value]) => el("div", { class: "pair" }, el("span", { class: "hint" }, foreign(key, 400), " "), isCovered ? null : foreign(value, 400)));
  return section(t("summary.more"), facts([[t("field.labels"), pairs(metadata.labels)], [t("field.annotations"), pairs(metadata.annotations, isSecret)], ["UID", metadata.uid], [t("summary.created"), stamp(metadata.creationTimestamp)]]));
}

