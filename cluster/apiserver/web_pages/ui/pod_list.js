// A list of Pods with their state and resource usage.

import { el, foreign } from "./dom.js";
import { kindOf, link } from "./kinds.js";
import { mark, why } from "./components.js";
import { bytes, cores } from "./quantities.js";
import { stateNow } from "./problems.js";
import { stamp, t } from "./i18n.js";

export function podList(pods, usage, { isOfNode = false } = {}) {
  if (!pods.length) return el("p", { class: "nothing" }, t("summary.noPods"));
  return el("ul", { class: "pods" }, pods.sort((a, b) => (a.name < b.name ? -1 : 1)).map((one) => {
    const used = usage?.pods.get(`${one.namespace}/${one.name}`);
    const state = stateNow(one);
    return el("li", { "data-key": one.key }, el("a", { href: link(kindOf("pods"), one.namespace, one.name) }, foreign(one.name, 253)), mark(state),
      el("span", { class: "hint" }, [used && `${cores(used.cpu)} CPU`, used && bytes(used.memory), one.restarts && t("count.restarts", { n: one.restarts }), isOfNode ? one.namespace : one.node].filter(Boolean).join(" · ")),
      el("span", { class: "hint end" }, stamp(one.created, { plain: true })), why(state.cause, { short: true }));
  }));
}
