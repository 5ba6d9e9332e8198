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
  const broken = containers.map((container) => containerCause(pod, container)).find(Boolean);
  if (status.phase === "Failed") {
    const cause = status.reason ? { key: status.reason === "Evicted" ? "cause.evicted" : "cause.failed", given: {}, said: status.message ?? status.reason } : broken;
    return { word: "failed", tone: "bad", cause: cause ?? { key: "cause.failed", given: {}, said: status.message ?? "" }, since };
  }
  if (broken) return { word: broken.word, tone: "bad", cause: broken, since };
  const placed = (status.conditions ?? []).find((condition) => condition.type === "PodScheduled");
  if (placed?.status === "False") {
    return { word: "unplaced", tone: "bad", cause: unplaced(placed.message ?? ""), since: placed.lastTransitionTime ?? since };
  }
  const isLate = now - Date.parse(since) > SLOW;
  if (status.phase !== "Running") {
    return { word: "starting", tone: isLate ? "warn" : "quiet", cause: isLate ? { key: "cause.slow", given: {}, said: waitingText(containers) } : null, since };
  }
  const unready = (status.containerStatuses ?? []).filter((container) => !container.ready);
  if (unready.length) {
    const cause = { key: "cause.unready", given: { container: unready[0].name }, said: "" };
    return { word: isLate ? "notReady" : "starting", tone: isLate ? "bad" : "quiet", cause: isLate ? cause : null, since };
  }
  const ready = (status.conditions ?? []).find((condition) => condition.type === "Ready");
  if (ready?.status === "False" && isLate) {
    return { word: "notReady", tone: "bad", cause: { key: ready.reason === "ReadinessGatesNotReady" ? "cause.gates" : "cause.nodeGone", given: { node: pod.spec?.nodeName ?? "" }, said: ready.message ?? "" }, since };
  }
  const killed = containers.find((container) => container.lastState?.terminated?.reason === "OOMKilled" && now - Date.parse(container.lastState.terminated.finishedAt) < RECENT);
  if (killed) return { word: "running", tone: "warn", cause: ended(pod, killed, killed.lastState.terminated), since: killed.lastState.terminated.finishedAt };
  return { word: "running", tone: "good", cause: null, since };
}

function sinceOf(status) {
  return (status.conditions ?? []).find((condition) => condition.type === "Ready")?.lastTransitionTime;
}

function deleting(pod, now) {
  const due = Date.parse(pod.metadata.deletionTimestamp);
  const isStuck = now - due > SLOW;
  const finalizers = pod.metadata.finalizers ?? [];
  const cause = finalizers.length ? { key: "cause.finalizers", given: { finalizers: finalizers.join(", ") }, said: "" } : { key: "cause.notDeleted", given: { node: pod.spec?.nodeName ?? "" }, said: "" };
  return { word: "deleting", tone: isStuck ? "bad" : "quiet", cause: isStuck ? cause : null, since: pod.metadata.deletionTimestamp };
}

function containerCause(pod, container) {
  const waiting = container.state?.waiting;
  const last = container.state?.terminated ?? container.lastState?.terminated;
  if (waiting && IMAGE.has(waiting.reason)) return { word: "noImage", key: "cause.image", given: { image: container.image || imageOf(pod, container.name) }, said: waiting.message ?? waiting.reason };
  if (waiting && CONFIG.has(waiting.reason)) return { word: "cannotStart", key: "cause.start", given: { container: container.name }, said: waiting.message ?? waiting.reason };
  if (waiting?.reason === "CrashLoopBackOff") return { word: "crashing", ...ended(pod, container, last), container: container.name };
  if (last && container.state?.terminated && last.exitCode !== 0) return { word: "failed", ...ended(pod, container, last), container: container.name };
  return null;
}

function ended(pod, container, last) {
  const given = { container: container.name, code: last?.exitCode ?? "?", n: container.restartCount ?? 0 };
  if (last?.reason === "OOMKilled") return { key: "cause.memory", given: { ...given, limit: limitOf(pod, container.name) }, said: "", container: container.name };
  const key = last?.exitCode === 0 ? "cause.endsWell" : last?.exitCode === 127 ? "cause.noProgram" : "cause.ends";
  return { key, given, said: last?.message ?? "", container: container.name };
}

function specOf(pod, name) {
  return [...(pod.spec?.containers ?? []), ...(pod.spec?.initContainers ?? [])].find((container) => container.name === name);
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
  const lack = LACKS.find(([words]) => words.test(message));
  return { key: lack?.[1] ?? "cause.unplaced", given: {}, said: message };
}

function waitingText(containers) {
  const waiting = containers.find((container) => container.state?.waiting)?.state.waiting;
  return waiting?.message ?? "";
}

const OVERDUE = 90_000; // ms after which a replica's time shows that no controller checks it, as in survival.py

/** Return whether a replicated claim would survive its node. */
export function survivalState({ reason, message, copied, since }, now = Date.now()) {
  const state = (word, tone, said = message) => ({ word, tone, since, cause: { key: `cause.${word}`, given: {}, said } });
  if (reason === "WaitingForNode" || reason === "Promoting") return state("claimWaits", "bad");
  if (reason && reason !== "Replicated") return state("atRisk", "warn");
  if (!(now - Date.parse(copied) <= OVERDUE)) return { ...state("unchecked", "warn", ""), since: copied ?? since };
  return { word: "replicated", tone: "good", since, cause: null };
}

/** Return the state of a replicated claim, which also shows that a promotion may have lost writes. */
export function replicatedState(survival, now = Date.now()) {
  const state = survivalState(survival, now);
  return survival.missing && state.tone !== "bad" ? { word: "missingWrites", tone: "warn", since: state.since, cause: { key: "cause.missingWrites", given: {}, said: survival.missing } } : state;
}
