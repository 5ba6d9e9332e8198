// The kinds that the dashboard reads.

const OWN = { group: "federation.hanse.io", version: "v1beta1", namespaced: true };

/** Those that it watches, by the name of their store. */
export const KINDS = {
  clusters: { group: "federation", version: "v1beta1", plural: "clusters", words: "clusters" },
  placements: { ...OWN, plural: "placements", words: "placements" },
  clusterPlacements: { ...OWN, plural: "clusterplacements", namespaced: false, words: "cluster-wide placements" },
  applications: { ...OWN, plural: "protectedapplications", words: "protected applications" },
  operations: { ...OWN, plural: "dataoperations", words: "data operations" },
  names: { ...OWN, plural: "dnsrecordsets", words: "DNS names" },
};

export const PODS = { group: "", version: "v1", plural: "pods", namespaced: true };
export const DNS_POLICIES = { ...OWN, plural: "dnspolicies" };
export const CLUSTER_DNS_POLICIES = { ...OWN, plural: "clusterdnspolicies", namespaced: false };

/** Those that have DNS names, with the end of their DNSRecordSet's name. Follows federation/dns/routes.py. */
export const NAMED = {
  Ingress: { group: "networking.k8s.io", version: "v1", plural: "ingresses", namespaced: true, suffix: ".ingress" },
  HTTPRoute: { group: "gateway.networking.k8s.io", version: "v1", plural: "httproutes", namespaced: true, suffix: ".httproute" },
  Service: { group: "", version: "v1", plural: "services", namespaced: true, suffix: "" },
};
