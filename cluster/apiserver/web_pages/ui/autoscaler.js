// A HorizontalPodAutoscaler's current decision and its reasons.

import { el, foreign } from "./dom.js";
import { byKind, kindOf, link } from "./kinds.js";
import { conditions, facts, mark, section } from "./components.js";
import { bytes, cores, quantity } from "./quantities.js";
import { stateOf } from "./states.js";
import { number, stamp, t } from "./i18n.js";

const HOLDS = new Set(["ScaleDownStabilized", "ScaleUpStabilized", "TooManyReplicas", "TooFewReplicas", "ScaleUpLimit", "ScaleDownLimit"]);

/** Return the autoscaler section of a workload's page, or null if it has no autoscaler. */
export function autoscalerOf(app, { kind, namespace, name }) {
  const autoscaler = app.live.all("horizontalpodautoscalers")
    .find((record) => record.namespace === namespace && record.object.spec.scaleTargetRef.kind === kind.kind && record.object.spec.scaleTargetRef.name === name);
  if (!autoscaler) return null;
  const own = el("a", { href: link(kindOf("horizontalpodautoscalers"), namespace, autoscaler.name) }, foreign(autoscaler.name, 253));
  return section(t("scaler.title"), facts([[t("column.name"), [own, " ", mark(stateOf(app.live, autoscaler))]], ...decision(autoscaler.object)]));
}

/** Return the details for the autoscaler's own page. */
export function autoscalerFacts(_, scaler) {
  const { kind, name } = scaler.spec.scaleTargetRef;
  const words = foreign(`${kind} ${name}`, 400);
  return [
    section(t("summary.about"), facts([[t("scaler.target"), byKind(kind) ? el("a", { href: link(byKind(kind), scaler.metadata.namespace, name) }, words) : words], ...decision(scaler)])),
    conditions(scaler),
  ];
}

function decision({ spec, status = {} }) {
  const has = (type, value) => (status.conditions ?? []).find((condition) => condition.type === type && condition.status === value);
  const hasNoneToSpare = status.currentReplicas <= (spec.minReplicas ?? 1);
  const holds = [has("AbleToScale", "True"), has("ScalingLimited", "True")].map((condition) => condition?.reason).filter((reason) => HOLDS.has(reason) && !(reason === "ScaleDownStabilized" && hasNoneToSpare));
  const error = has("AbleToScale", "False") ?? has("ScalingActive", "False");
  const key = (metric) => JSON.stringify(sourceOf(metric), ["name", "container", "metric", "describedObject", "kind"]);
  const current = new Map((status.currentMetrics ?? []).filter(sourceOf).map((metric) => [key(metric), sourceOf(metric).current]));
  return [
    [t("column.replicas"), [t("scaler.range", { least: spec.minReplicas ?? 1, most: spec.maxReplicas, current: number(status.currentReplicas ?? 0), wanted: number(status.desiredReplicas ?? 0) })]],
    ...(spec.metrics ?? []).map((metric) => measured(sourceOf(metric), current.get(key(metric)))),
    [t("scaler.why"), error ? error.message : holds.map((reason) => el("div", {}, t(`scaler.${reason}`)))],
    [t("scaler.last"), stamp(status.lastScaleTime)],
  ];
}

const sourceOf = (metric) => metric.resource ?? metric.containerResource ?? metric.pods ?? metric.object ?? metric.external;

/** Return a metric's name, with its current and target values. */
function measured({ name, container, metric, target }, current = {}) {
  const field = ["averageUtilization", "averageValue", "value"].find((targetField) => target[targetField] !== undefined);
  const amount = { cpu: cores, memory: bytes }[name] ?? number;
  const shown = (value) => (value === undefined ? "?" : field === "averageUtilization" ? `${value}%` : amount(quantity(value)));
  const title = { cpu: "CPU", memory: t("memory") }[name] ?? foreign(name ?? metric.name, 253);
  return [[title, container ? [" · ", foreign(container, 63)] : null], [t(`scaler.${field}`, { now: shown(current[field]), target: shown(target[field]) })]];
}
