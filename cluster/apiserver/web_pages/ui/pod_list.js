// A list of Pods with their state and resource usage.

import { el, foreign } from "./dom.js";
import { kindOf, link } from "./kinds.js";
import { placeholder } from "./listing.js";
import { mark } from "./components.js";
import { bytes, cores } from "./quantities.js";
import { stateOf } from "./states.js";
import { stamp, t } from "./i18n.js";

/** Render the Pods whose records match. */
export function podList(live, matches, { isOfNode = false } = {}) {
  const store = live.store("pods");
  if (!store.whole) return placeholder(store, "Pods");
  const pods = live.all("pods").filter(matches);
  const partly = isOfNode && live.scope ? el("p", { class: "nothing" }, t("summary.onlyPodsOf", { namespace: live.scope })) : null;
  if (!pods.length) return partly ?? el("p", { class: "nothing" }, t("summary.noPods"));
  const usage = live.measured();
  return [el("ul", { class: "pods" }, pods.sort((a, b) => (a.name < b.name ? -1 : 1)).map((pod) => {
    const used = usage?.pods.get(`${pod.namespace}/${pod.name}`);
    return el("li", { "data-key": pod.key }, el("a", { href: link(kindOf("pods"), pod.namespace, pod.name) }, foreign(pod.name, 253)), mark(stateOf(live, pod)),
      el("span", { class: "hint" }, [used && `${cores(used.cpu)} CPU`, used && bytes(used.memory), pod.restarts && t("count.restarts", { n: pod.restarts }), isOfNode ? pod.namespace : pod.node].filter(Boolean).join(" · ")),
      el("span", { class: "hint end" }, stamp(pod.created, { plain: true })));
  })), partly];
}
