// Trace routes from a host name through a Service to its Pods, and find the broken link. Pure.

import { kindOf, link } from "./kinds.js";

export const SERVICE = "kubernetes.io/service-name";
const OTHER_PROXY = "service.kubernetes.io/service-proxy-name";

/** Return a function that gives a Service's state by namespace and name. Both arguments are lists of records. */
export function serviceStates(services, slices) {
  const endpoints = new Map();
  for (const { object } of slices) {
    const key = `${object.metadata.namespace}/${object.metadata.labels?.[SERVICE] ?? ""}`;
    const sum = endpoints.get(key) ?? { ready: new Set(), all: new Set() };
    for (const endpoint of object.endpoints ?? []) {
      const who = endpoint.targetRef?.name ?? endpoint.addresses?.[0]; // a dual-stack Pod is in one slice per IP family
      sum.all.add(who);
      if (endpoint.conditions?.ready !== false) sum.ready.add(who);
    }
    endpoints.set(key, sum);
  }
  const known = new Map(services.map((service) => [`${service.namespace}/${service.name}`, service.object]));
  return (namespace, name) => {
    const service = known.get(`${namespace}/${name}`);
    if (!service) return { word: "noService", tone: "quiet" };
    const { type, selector } = service.spec ?? {};
    if (type === "ExternalName") return { word: "external", tone: "quiet" };
    const [ready, all] = ["ready", "all"].map((field) => endpoints.get(`${namespace}/${name}`)?.[field].size ?? 0);
    if (ready) return { word: "answering", tone: ready < all ? "quiet" : "good", given: { ready, all } };
    // For example the cluster DNS Service, which every node serves locally.
    if (!selector && service.metadata.labels?.[OTHER_PROXY]) return { word: "otherProxy", tone: "quiet" };
    return { word: all ? "noneReady" : selector ? "noPods" : "noEndpoints", tone: "quiet" };
  };
}

/** Return an Ingress's paths as `[{from, name, service, state}]`. */
export function pathsOf({ metadata, spec = {} }, stateOf) {
  const ofRules = (spec.rules ?? []).flatMap((rule) => (rule.http?.paths ?? []).map((httpPath) => [`${rule.host ?? "*"}${httpPath.path ?? "/"}`, httpPath.backend]));
  return [...ofRules, ...(spec.defaultBackend ? [["*", spec.defaultBackend]] : [])].map(([from, { service, resource }]) => (service
    ? { from, name: service.name, service: `${service.name}:${service.port?.name ?? service.port?.number ?? ""}`, state: stateOf(metadata.namespace, service.name) }
    : { from, name: "", service: `${resource?.kind} ${resource?.name}`, state: { word: "external", tone: "quiet" } }));
}

export const outside = (object) => (object.status?.loadBalancer?.ingress ?? []).map((address) => address.ip ?? address.hostname).join(", ");

/** Return all external routes as `{kind, namespace, name, from, service, state, href}`. */
export function routes(ingresses, services, stateOf) {
  const ofIngress = (ingress) => pathsOf(ingress.object, stateOf).map((route, at) => ({
    ...route, kind: "ingresses", name: ingress.name, key: `${ingress.key} ${at}`, namespace: ingress.namespace, searched: `${ingress.searched} ${route.from} ${route.name}`.toLowerCase(), href: link(kindOf("ingresses"), ingress.namespace, ingress.name),
  }));
  const ofService = ({ key, name, namespace, searched, object }) => {
    const { type = "ClusterIP", clusterIP = "", externalName = "", ports = [] } = object.spec ?? {};
    const numbers = [...new Set(ports.map((port) => (type === "NodePort" ? `${port.port}:${port.nodePort}` : port.port)))].join(", ");
    const address = externalName || outside(object) || (clusterIP === "None" ? "" : clusterIP);
    return { key, kind: "services", name, from: `${name}.${namespace}`, service: [type, address, numbers].filter(Boolean).join(" · "), namespace, state: stateOf(namespace, name), searched, href: link(kindOf("services"), namespace, name) };
  };
  return [...ingresses.flatMap(ofIngress), ...services.map(ofService)];
}
