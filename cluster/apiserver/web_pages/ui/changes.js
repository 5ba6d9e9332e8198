// What people do to objects every day, each as one request that the API could get from kubectl too.

import { path, kindOf, where } from "./kinds.js";

const MERGE = "application/merge-patch+json";
const STRATEGIC = "application/strategic-merge-patch+json";
const JSON_PATCH = "application/json-patch+json";
const MANAGER = "fieldManager=hanse-ui";
const RETRY = 3000; // ms between tries to evict a Pod that a budget protects

function patch(api, where, body, type = MERGE) {
  return api.text(`${where}?${MANAGER}`, { method: "PATCH", type, body: JSON.stringify(body) });
}

/** As `kubectl rollout restart`: the Pods are replaced one after the other. */
export function restart(api, { kind, namespace, name }) {
  const annotations = { "kubectl.kubernetes.io/restartedAt": new Date().toISOString().replace(/\.\d+/, "") };
  return patch(api, path(kind, namespace, name), { spec: { template: { metadata: { annotations } } } });
}

export function scale(api, { kind, namespace, name }, replicas) {
  return patch(api, path(kind, namespace, name, "scale"), { spec: { replicas } });
}

export function suspend(api, { kind, namespace, name }, wanted) {
  return patch(api, path(kind, namespace, name), { spec: { suspend: wanted } });
}

/** A Job like those that the CronJob makes, at once. Returns its name. */
export async function runNow(api, cronJob) {
  const { name, namespace, uid } = cronJob.metadata;
  const template = cronJob.spec.jobTemplate;
  const job = {
    apiVersion: "batch/v1", kind: "Job", spec: template.spec,
    metadata: {
      ...template.metadata, namespace, name: `${name.slice(0, 40)}-manual-${Date.now().toString(36)}`,
      annotations: { ...template.metadata?.annotations, "cronjob.kubernetes.io/instantiate": "manual" },
      ownerReferences: [{ apiVersion: "batch/v1", kind: "CronJob", name, uid, controller: true }],
    },
  };
  const made = await api.request(`${path(kindOf("jobs"), namespace)}?${MANAGER}`, { method: "POST", body: job });
  return made.metadata.name;
}

/** `force`: without waiting for the node to say that the Pod has ended. */
export function remove(api, { kind, namespace, name }, { force = false } = {}) {
  const options = { apiVersion: "v1", kind: "DeleteOptions", propagationPolicy: "Background", ...(force && { gracePeriodSeconds: 0 }) };
  return api.request(path(kind, namespace, name), { method: "DELETE", body: options });
}

// --- revisions ---

/** `[{number, created, images, template | data, isCurrent}]`, the newest first. */
export async function revisions(api, object, { kind, namespace }) {
  const isDeployment = kind.name === "deployments";
  const found = await api.items(path(kindOf(isDeployment ? "replicasets" : "controllerrevisions"), namespace));
  const own = found.filter((one) => (one.metadata.ownerReferences ?? []).some((owner) => owner.uid === object.metadata.uid));
  const all = own.map((one) => {
    const template = isDeployment ? one.spec.template : one.data?.spec?.template;
    const number = isDeployment ? Number(one.metadata.annotations?.["deployment.kubernetes.io/revision"] ?? 0) : one.revision;
    return { number, created: one.metadata.creationTimestamp, cause: one.metadata.annotations?.["kubernetes.io/change-cause"] ?? "", images: (template?.spec?.containers ?? []).map((each) => each.image), template, data: one.data };
  }).sort((a, b) => b.number - a.number);
  return all.map((one, at) => ({ ...one, isCurrent: at === 0 }));
}

export function rollBack(api, { kind, namespace, name }, revision) {
  if (kind.name !== "deployments") return patch(api, path(kind, namespace, name), revision.data, STRATEGIC);
  const { "pod-template-hash": _, ...labels } = revision.template.metadata?.labels ?? {};
  const template = { ...revision.template, metadata: { ...revision.template.metadata, labels } };
  return patch(api, path(kind, namespace, name), [{ op: "replace", path: "/spec/template", value: template }], JSON_PATCH);
}

// --- nodes ---

export function cordon(api, name, wanted) {
  return patch(api, path(kindOf("nodes"), "", name), { spec: { unschedulable: wanted || null } });
}

/** Those that leave a node when it is drained: not what a DaemonSet or the node itself would start again. */
export async function movable(api, node) {
  return (await api.items(`${path(kindOf("pods"))}?${where("spec.nodeName", node)}`)).filter((one) => one.metadata.annotations?.["kubernetes.io/config.mirror"] === undefined
    && !(one.metadata.ownerReferences ?? []).some((owner) => owner.controller && owner.kind === "DaemonSet")
    && !["Succeeded", "Failed"].includes(one.status?.phase));
}

/**
 * Takes a node out of service and moves its Pods elsewhere, as their disruption budgets allow. `tell(left, waiting)` hears
 * how many are still there, and why one has to wait. `signal` stops it.
 */
export async function drain(api, name, tell, signal) {
  await cordon(api, name, true);
  const asked = new Set();
  while (!signal.aborted) {
    const left = await movable(api, name);
    let waiting = "";
    for (const pod of left) {
      if (signal.aborted || asked.has(pod.metadata.uid)) continue;
      const { namespace, name: podName } = pod.metadata;
      const eviction = { apiVersion: "policy/v1", kind: "Eviction", metadata: { name: podName, namespace } };
      try {
        await api.request(path(kindOf("pods"), namespace, podName, "eviction"), { method: "POST", body: eviction });
        asked.add(pod.metadata.uid);
      } catch (fault) {
        if (fault.code === 429) waiting = `${namespace}/${podName}: ${fault.message}`;
        else if (fault.code !== 404) throw fault;
      }
    }
    tell(left.length, waiting);
    if (!left.length) return;
    await new Promise((done) => setTimeout(done, RETRY));
  }
}
