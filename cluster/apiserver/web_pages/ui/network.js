// The network page, and the details of Ingresses and Services.

import { el, foreign } from "./dom.js";
import { kindOf, link } from "./kinds.js";
import { Listing } from "./listing.js";
import { facts, mark, section } from "./components.js";
import { podList } from "./pod_list.js";
import { SERVICE, outside, pathsOf, routes, serviceStates } from "./routes.js";
import { judged, problemsOf } from "./states.js";
import { Table, namespaceColumn, stateColumn } from "./table.js";
import { t } from "./i18n.js";

/** Return `serviceStates` for the cached data. No Service is reported as broken until the lists are complete. */
export function statesNow(live) {
  const stores = ["services", "endpointslices"].map((plural) => live.store(plural));
  return stores.every((store) => store.whole) ? serviceStates(...stores.map((store) => [...store.all.values()])) : () => ({ word: "unknown", tone: "quiet" });
}

/** Return a route's own state, in the tone of its object's problems. A route that has ready Pods is not the broken one. */
function routeState(live, route) {
  return { ...judged(live, route, route.state.word === "answering" ? [] : problemsOf(live, route)), text: "" };
}

export function networkPage(app, root) {
  const listing = new Listing(app, root, "Services");
  const table = new Table(t("nav.network"), [
    { key: "name", label: t("network.from"), wide: "minmax(0, 2.4fr)", value: (route) => route.from, cell: (route) => [el("span", { class: "main" }, foreign(route.from, 400)), el("span", { class: "sub" }, foreign(route.service, 300))] },
    namespaceColumn(),
    stateColumn((route) => routeState(app.live, route)),
    { key: "service", label: "Service", minor: true, wide: "minmax(0, 2.6fr)", value: (route) => route.service, cell: (route) => foreign(route.service, 300) },
  ], (route) => route.href, { by: "status" });

  function draw() {
    const [ingresses, services] = ["ingresses", "services"].map((plural) => app.live.store(plural));
    listing.show(el("h1", {}, t("nav.network")), table, routes([...ingresses.all.values()], [...services.all.values()], statesNow(app.live)), services);
  }

  return { title: t("nav.network"), draw, finds: () => table.top() };
}

export function ingressFacts(app, ingress) {
  const { metadata: { namespace }, spec = {} } = ingress;
  const secret = ({ secretName, hosts = [] }) => el("div", {}, foreign(hosts.join(", "), 600), " ", secretName ? el("a", { href: link(kindOf("secrets"), namespace, secretName) }, foreign(secretName, 253)) : null);
  const way = ({ from, name, service, state }) => el("li", {}, el("span", { class: "main" }, foreign(from, 400)),
    name && state.word !== "noService" ? el("a", { href: link(kindOf("services"), namespace, name) }, foreign(service, 300)) : foreign(service, 300),
    mark(routeState(app.live, { kind: "ingresses", namespace, name: ingress.metadata.name, state })));
  return [
    section(t("network.routes"), el("ul", { class: "ways" }, pathsOf(ingress, statesNow(app.live)).map(way))),
    section(t("summary.about"), facts([[t("node.addresses"), outside(ingress) || el("span", { class: "hint" }, t("network.noAddress"))], ["IngressClass", spec.ingressClassName], ["TLS", (spec.tls ?? []).map(secret)]])),
  ];
}

export function serviceFacts(app, service) {
  const { metadata: { name, namespace }, spec = {} } = service;
  const slices = app.live.all("endpointslices").filter(({ object }) => object.metadata.namespace === namespace && object.metadata.labels?.[SERVICE] === name);
  const names = new Set(slices.flatMap(({ object }) => object.endpoints ?? []).map((endpoint) => endpoint.targetRef?.name));
  const port = (servicePort) => el("div", {}, foreign(`${servicePort.port}/${servicePort.protocol} → ${servicePort.targetPort ?? servicePort.port}`), servicePort.nodePort ? el("span", { class: "hint" }, " ", t("network.nodePort", { port: servicePort.nodePort })) : null);
  return [
    section(t("summary.about"), facts([
      [t("field.type"), spec.type], [t("field.clusterIp"), spec.clusterIP], [t("node.addresses"), spec.externalName ?? outside(service)], [t("field.ports"), (spec.ports ?? []).map(port)],
      [t("field.selector"), Object.entries(spec.selector ?? {}).map(([key, value]) => `${key}=${value}`).join(", ")],
    ])),
    spec.selector ? section(t("pods"), podList(app.live, (pod) => pod.namespace === namespace && names.has(pod.name))) : null,
  ];
}
