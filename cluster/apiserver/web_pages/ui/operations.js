// Common operations on objects, using the same API requests as kubectl.

import { path, where } from "./api.js";
import { kindOf } from "./kinds.js";
import { isDone } from "./records.js";

const MERGE = "application/merge-patch+json";
const STRATEGIC = "application/strategic-merge-patch+json";
const JSON_PATCH = "application/json-patch+json";
const MANAGER = "fieldManager=hanse-ui";
const RETRY = 3000; // ms between attempts to evict a Pod that a disruption budget protects

function patch(api, where, body, type = MERGE) {
  return api.text(`${where}?${MANAGER}`, { method: "PATCH", type, body: JSON.stringify(body) });
}

/** Restart a workload, like `kubectl rollout restart`. */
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

/** Create a Job from a CronJob immediately and return its name. */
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

/** Delete the object with this `uid`. With `force`, do not wait for the node to stop the Pod. */
export function remove(api, { kind, namespace, name }, { uid, force }) {
  const options = { apiVersion: "v1", kind: "DeleteOptions", propagationPolicy: "Background", preconditions: { uid }, ...(force && { gracePeriodSeconds: 0 }) };
  return api.request(path(kind, namespace, name), { method: "DELETE", body: options });
}

// --- revisions ---

/** Return a workload's revisions as `[{number, created, images, template | data, isCurrent}]`, newest first. */
export async function revisions(api, object, { kind, namespace }) {
  const isDeployment = kind.name === "deployments";
  const objects = await api.items(path(kindOf(isDeployment ? "replicasets" : "controllerrevisions"), namespace));
  const own = objects.filter((revision) => (revision.metadata.ownerReferences ?? []).some((owner) => owner.uid === object.metadata.uid));
  const all = own.map((revision) => {
    const template = isDeployment ? revision.spec.template : revision.data?.spec?.template;
    const number = isDeployment ? Number(revision.metadata.annotations?.["deployment.kubernetes.io/revision"] ?? 0) : revision.revision;
    return { number, created: revision.metadata.creationTimestamp, cause: revision.metadata.annotations?.["kubernetes.io/change-cause"] ?? "", images: (template?.spec?.containers ?? []).map((container) => container.image), template, data: revision.data };
  }).sort((a, b) => b.number - a.number);
  return all.map((revision, at) => ({ ...revision, isCurrent: at === 0 }));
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

/** Return the Pods that a drain evicts, which excludes DaemonSet and static Pods. */
export async function movable(api, node) {
  return (await api.items(`${path(kindOf("pods"))}?${where("spec.nodeName", node)}`)).filter((pod) => pod.metadata.annotations?.["kubernetes.io/config.mirror"] === undefined
    && !(pod.metadata.ownerReferences ?? []).some((owner) => owner.controller && owner.kind === "DaemonSet") && !isDone(pod));
}

/**
 * Cordon a node and evict its Pods as their disruption budgets allow. `tell(left, waiting)` receives the number of remaining
 * Pods and why one is blocked. `signal` cancels the drain.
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
      } catch (error) {
        if (error.code === 429) waiting = `${namespace}/${podName}: ${error.message}`;
        else if (error.code !== 404) throw error;
      }
    }
    tell(left.length, waiting);
    if (!left.length) return;
    await new Promise((done) => setTimeout(done, RETRY));
  }
}
