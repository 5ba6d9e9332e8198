// Finds the DNS policy for a Service or a route, mirroring federation/dns/policies.py. Pure.

import { compare } from "./regions.js";

/** Return the first policy by name that selects the Service: namespaced, else cluster-wide, else null. */
export function policyFor(service, namespaced, clusterWide) {
  for (const candidates of [namespaced, clusterWide]) {
    const sorted = [...candidates].sort((a, b) => (a.metadata.name < b.metadata.name ? -1 : 1));
    const selecting = sorted.find((policy) => selects(policy.spec ?? {}, service));
    if (selecting) return selecting;
  }
  return null;
}

function selects(spec, service) {
  const names = spec.serviceNames ?? [];
  if (names.length) return names.includes(service.metadata.name);
  const labels = new Map(Object.entries(service.metadata.labels ?? {}));
  const { matchLabels = {}, matchExpressions = [] } = spec.services ?? {};
  return Object.entries(matchLabels).every(([key, value]) => labels.get(key) === value)
    && matchExpressions.every((expression) => matches(expression, labels.get(expression.key)));
}

function matches({ operator, values = [] }, value) {
  switch (operator) {
    case "In": return values.includes(value);
    case "NotIn": return !values.includes(value);
    case "Exists": return value !== undefined;
    default: return value === undefined;
  }
}

/** Describe a policy, or the default behavior if there is none. */
export function described(policy) {
  const spec = policy?.spec ?? {};
  const strategy = String(spec.strategy ?? "Locality");
  const said = {
    Weighted: () => (spec.weights ?? []).map((entry) => `${entry.cluster} ${entry.weight}`).sort(compare).join(", "),
    Failover: () => (spec.order ?? []).join(", then "),
    Geo: () => (spec.geo ?? []).map((entry) => `${entry.cluster} for ${[...(entry.regions ?? []), ...(entry.networks ?? [])].join(", ")}`).join("; "),
  }[strategy]?.();
  return {
    strategy: said ? `${strategy}: ${said}` : strategy,
    policy: policy ? [policy.metadata.namespace, policy.metadata.name].filter(Boolean).join("/") : "none: nearest clusters first",
  };
}
