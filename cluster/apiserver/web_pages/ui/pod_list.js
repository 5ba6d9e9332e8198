// A list of Pods with their state and resource usage.

import { el, foreign } from "./dom.js";
import { kindOf, link } from "./kinds.js";
import { mark, why } from "./components.js";
import { bytes, cores } from "./quantities.js";
import { stateNow } from "./problems.js";
import { stamp, t } from "./i18n.js";

export function podList(pods, usage, { isOfNode = false } = {}) {
  if (!pods.length) return el("p", { class: "nothing" }, t("summary.noPods"));
  return el("ul", { class: "pods" }, pods.sort((a, b) => (a.name < b.name ? -1 : 1)).map((pod) => {
    const used = usage?.pods.get(`${pod.namespace}/${pod.name}`);
    const state = stateNow(pod);
    return el("li", { "data-key": pod.key }, el("a", { href: link(kindOf("pods"), pod.namespace, pod.name) }, foreign(pod.name, 253)), mark(state),
      el("span", { class: "hint" }, [used && `${cores(used.cpu)} CPU`, used && bytes(used.memory), pod.restarts && t("count.restarts", { n: pod.restarts }), isOfNode ? pod.namespace : pod.node].filter(Boolean).join(" · ")),
      el("span", { class: "hint end" }, stamp(pod.created, { plain: true })), why(state.cause, { short: true }));
  }));
}
