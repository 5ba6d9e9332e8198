// Summarizes an application's Pods across clusters, with the last error of each. Pure.

const CLUSTER = "federation.hanse.io/cluster";

/** Return whether a Pod belongs to a workload, through a NAME-HASH ReplicaSet for a Deployment or a NAME-TIME Job for a CronJob. */
export function isOf({ kind, name }, pod) {
  return (pod.metadata.ownerReferences ?? []).some((owner) => {
    if (kind === "Deployment") return owner.kind === "ReplicaSet" && owner.name.replace(/-[^-]+$/, "") === name;
    if (kind === "CronJob") return owner.kind === "Job" && owner.name.replace(/-[0-9]+$/, "") === name;
    return owner.kind === kind && owner.name === name;
  });
}

/** Return Pod records with the unready ones first. */
export function podRecords(pods) {
  return pods.map(podRecord).sort((a, b) => Number(a.ready) - Number(b.ready) || (a.cluster + a.name < b.cluster + b.name ? -1 : 1));
}

function podRecord(pod) {
  const status = pod.status ?? {};
  const containers = [...(status.initContainerStatuses ?? []), ...(status.containerStatuses ?? [])];
  const conditions = status.conditions ?? [];
  const ready = status.phase === "Succeeded" || conditions.some((condition) => condition.type === "Ready" && condition.status === "True");
  return {
    name: pod.metadata.name,
    cluster: pod.metadata.labels?.[CLUSTER] ?? "",
    ready,
    state: pod.metadata.deletionTimestamp ? "Terminating" : stateOf(status, containers, ready),
    restarts: containers.reduce((sum, container) => sum + (container.restartCount ?? 0), 0),
    error: errorOf(status, containers, conditions),
  };
}

function stateOf(status, containers, ready) {
  const waiting = containers.find((container) => container.state?.waiting?.reason);
  return waiting?.state.waiting.reason ?? status.reason ?? (status.phase === "Running" && !ready ? "Not ready" : status.phase ?? "Unknown");
}

/** Return the Pod's last error: a container that cannot start or has failed, or a scheduling failure. */
function errorOf(status, containers, conditions) {
  for (const container of containers) {
    const ended = [container.state?.terminated, container.lastState?.terminated].find((termination) => termination && termination.exitCode !== 0);
    const said = [container.state?.waiting?.message, ended && `${container.name} exited with ${ended.exitCode} (${ended.reason ?? "Error"})${ended.message ? `: ${ended.message}` : ""}`];
    if (said.some(Boolean)) return said.filter(Boolean).join("; ");
  }
  const unplaced = conditions.find((condition) => condition.type === "PodScheduled" && condition.status === "False");
  return unplaced?.message ?? status.message ?? "";
}
