// ResourceQuota usage.

import { el, foreign } from "./dom.js";
import { kindOf, link } from "./kinds.js";
import { gauge, section } from "./components.js";
import { quantity } from "./quantities.js";
import { t } from "./i18n.js";

const SHOWN = 6;

/** Return a quota's limits as `[{key, used, hard, share}]`, most used first. */
function limits(quota) {
  const { hard = {}, used = {} } = quota.status ?? {};
  return Object.keys(hard).map((key) => ({ key, used: used[key] ?? "0", hard: hard[key], share: quantity(used[key]) / (quantity(hard[key]) || 1) })).sort((a, b) => b.share - a.share);
}

const row = (title, { used, hard, share }) => gauge(title, t("capacity.of", { amount: used, all: hard }), share);

export function quotaFacts(_, quota) {
  return section(t("quota.title"), el("div", { class: "gauges" }, limits(quota).map((limit) => row(foreign(limit.key, 253), limit))));
}

/** Render each quota's most used limit for the overview, or null if there are no quotas. */
export function fullestQuotas(records) {
  const fullest = records.map((quota) => [quota, limits(quota.object)[0]]).filter(([, limit]) => limit).sort(([, a], [, b]) => b.share - a.share).slice(0, SHOWN);
  const title = ({ namespace, name }, { key }) => [el("a", { href: link(kindOf("resourcequotas"), namespace, name) }, foreign(namespace, 63)), " ", foreign(key, 253)];
  return fullest.length ? section(t("overview.quotas"), el("div", { class: "gauges" }, fullest.map(([quota, limit]) => row(title(quota, limit), limit)))) : null;
}
