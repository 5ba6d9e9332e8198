// CPU and memory usage from the metrics API.

import { quantity } from "./quantities.js";

const ROOT = "/apis/metrics.k8s.io/v1beta1";
const GROUP = { group: "metrics.k8s.io", namespaced: true };

let isServed; // whether the cluster serves the metrics API; checked once

function served(api) {
  isServed ??= api.request("/apis").then((found) => (found.groups ?? []).some((one) => one.name === GROUP.group));
  return isServed;
}

/** Return `{pods, nodes}`: Maps from namespace/name and name to `{cpu, memory, containers}`, or null without metrics. */
export async function usageOf(api, rights, scope) {
  try {
    if (!(await served(api))) {
      isServed = undefined;
      return null;
    }
    const [pods, nodes] = await Promise.all([
      list(api, rights, { ...GROUP, plural: "pods" }, scope, scope ? `${ROOT}/namespaces/${encodeURIComponent(scope)}/pods` : `${ROOT}/pods`),
      list(api, rights, { ...GROUP, plural: "nodes", namespaced: false }, "", `${ROOT}/nodes`),
    ]);
    return {
      pods: new Map(pods.map((one) => [`${one.metadata.namespace}/${one.metadata.name}`, ofPod(one)])),
      nodes: new Map(nodes.map((one) => [one.metadata.name, amounts(one.usage)])),
    };
  } catch (error) {
    if (error.code === undefined) throw error;
    isServed = undefined;
    return null; // metrics are unavailable: render the page without them
  }
}

async function list(api, rights, kind, namespace, path) {
  if (!(await rights.may("list", kind, { namespace }))) return [];
  return api.items(path);
}

function ofPod({ containers = [] }) {
  const found = containers.map((one) => ({ name: one.name, ...amounts(one.usage) }));
  return { cpu: found.reduce((sum, one) => sum + one.cpu, 0), memory: found.reduce((sum, one) => sum + one.memory, 0), containers: found };
}

function amounts(usage = {}) {
  return { cpu: quantity(usage.cpu), memory: quantity(usage.memory) };
}
