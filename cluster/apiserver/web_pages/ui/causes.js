// Diagnose why a Pod is unhealthy. Pure: returns message keys of messages.*.js and their parameters.

const IMAGE = new Set(["ImagePullBackOff", "ErrImagePull", "InvalidImageName", "ErrImageNeverPull", "ImageInspectError"]);
const CONFIG = new Set(["CreateContainerConfigError", "CreateContainerError", "RunContainerError", "PreStartHookError", "PostStartHookError"]);
const SLOW = 120_000; // ms after which a starting Pod is reported as a problem
const RECENT = 600_000;

/**
 * Return `{word, tone, cause, since}`: the state's key, its severity, and the cause as `{key, given, said}`, where `said` is
 * the API's own message. `cause` is null for a healthy Pod.
 */
export function podState(pod, now = Date.now()) {
  const status = pod.status ?? {};
  const containers = [...(status.initContainerStatuses ?? []), ...(status.containerStatuses ?? [])];
  const since = sinceOf(status) ?? pod.metadata.creationTimestamp;
  if (pod.metadata.deletionTimestamp) return deleting(pod, now);
  if (status.phase === "Succeeded") return { word: "finished", tone: "quiet", cause: null, since };
  const broken = containers.map((one) => containerCause(pod, one)).find(Boolean);
  if (status.phase === "Failed") {
    const cause = status.reason ? { key: status.reason === "Evicted" ? "cause.evicted" : "cause.failed", given: {}, said: status.message ?? status.reason } : broken;
    return { word: "failed", tone: "bad", cause: cause ?? { key: "cause.failed", given: {}, said: status.message ?? "" }, since };
  }
  if (broken) return { word: broken.word, tone: "bad", cause: broken, since };
  const placed = (status.conditions ?? []).find((one) => one.type === "PodScheduled");
  if (placed?.status === "False") {
    return { word: "unplaced", tone: "bad", cause: unplaced(placed.message ?? ""), since: placed.lastTransitionTime ?? since };
  }
  const isLate = now - Date.parse(since) > SLOW;
  if (status.phase !== "Running") {
    return { word: "starting", tone: isLate ? "warn" : "quiet", cause: isLate ? { key: "cause.slow", given: {}, said: waitingText(containers) } : null, since };
  }
  const unready = (status.containerStatuses ?? []).filter((one) => !one.ready);
  if (unready.length) {
    const cause = { key: "cause.unready", given: { container: unready[0].name }, said: "" };
    return { word: isLate ? "notReady" : "starting", tone: isLate ? "bad" : "quiet", cause: isLate ? cause : null, since };
  }
  const ready = (status.conditions ?? []).find((one) => one.type === "Ready");
  if (ready?.status === "False" && isLate) {
    return { word: "notReady", tone: "bad", cause: { key: ready.reason === "ReadinessGatesNotReady" ? "cause.gates" : "cause.nodeGone", given: { node: pod.spec?.nodeName ?? "" }, said: ready.message ?? "" }, since };
  }
  const killed = containers.find((one) => one.lastState?.terminated?.reason === "OOMKilled" && now - Date.parse(one.lastState.terminated.finishedAt) < RECENT);
  if (killed) return { word: "running", tone: "warn", cause: ended(pod, killed, killed.lastState.terminated), since: killed.lastState.terminated.finishedAt };
  return { word: "running", tone: "good", cause: null, since };
}

function sinceOf(status) {
  return (status.conditions ?? []).find((one) => one.type === "Ready")?.lastTransitionTime;
}

function deleting(pod, now) {
  const due = Date.parse(pod.metadata.deletionTimestamp);
  const isStuck = now - due > SLOW;
  const finalizers = pod.metadata.finalizers ?? [];
  const cause = finalizers.length ? { key: "cause.finalizers", given: { finalizers: finalizers.join(", ") }, said: "" } : { key: "cause.notDeleted", given: { node: pod.spec?.nodeName ?? "" }, said: "" };
  return { word: "deleting", tone: isStuck ? "bad" : "quiet", cause: isStuck ? cause : null, since: pod.metadata.deletionTimestamp };
}

function containerCause(pod, one) {
  const waiting = one.state?.waiting;
  const last = one.state?.terminated ?? one.lastState?.terminated;
  if (waiting && IMAGE.has(waiting.reason)) return { word: "noImage", key: "cause.image", given: { image: one.image || imageOf(pod, one.name) }, said: waiting.message ?? waiting.reason };
  if (waiting && CONFIG.has(waiting.reason)) return { word: "cannotStart", key: "cause.start", given: { container: one.name }, said: waiting.message ?? waiting.reason };
  if (waiting?.reason === "CrashLoopBackOff") return { word: "crashing", ...ended(pod, one, last), container: one.name };
  if (last && one.state?.terminated && last.exitCode !== 0) return { word: "failed", ...ended(pod, one, last), container: one.name };
  return null;
}

function ended(pod, one, last) {
  const given = { container: one.name, code: last?.exitCode ?? "?", n: one.restartCount ?? 0 };
  if (last?.reason === "OOMKilled") return { key: "cause.memory", given: { ...given, limit: limitOf(pod, one.name) }, said: "", container: one.name };
  const key = last?.exitCode === 0 ? "cause.endsWell" : last?.exitCode === 127 ? "cause.noProgram" : "cause.ends";
  return { key, given, said: last?.message ?? "", container: one.name };
}

function specOf(pod, name) {
  return [...(pod.spec?.containers ?? []), ...(pod.spec?.initContainers ?? [])].find((one) => one.name === name);
}

function imageOf(pod, name) {
  return specOf(pod, name)?.image ?? "";
}

function limitOf(pod, name) {
  return specOf(pod, name)?.resources?.limits?.memory ?? "?";
}

const LACKS = [
  [/Insufficient cpu/, "cause.noCpu"],
  [/Insufficient memory/, "cause.noMemory"],
  [/Too many pods/, "cause.noRoom"],
  [/unbound immediate PersistentVolumeClaims|persistentvolumeclaim .* not found/, "cause.noClaim"],
  [/didn't match Pod's node affinity|node selector/, "cause.noMatch"],
  [/untolerated taint/, "cause.tainted"],
  [/no nodes available/, "cause.noNodes"],
];

function unplaced(message) {
  const found = LACKS.find(([words]) => words.test(message));
  return { key: found?.[1] ?? "cause.unplaced", given: {}, said: message };
}

function waitingText(containers) {
  const waiting = containers.find((one) => one.state?.waiting)?.state.waiting;
  return waiting?.message ?? "";
}
