// What a drain, a restart or a deletion does to Pods and data. Pure.
//
// The results are notes, `{key, given, names, isLoss}`: a message, and the objects that it introduces. `around` has the lists
// `pods`, `claims`, `volumes`, `schedules` and `owners`, each of which is null if the user may not read it.

import { claimsOf, controllerOf, isDone, isLocal, lastBackup, survivalOf } from "./records.js";

// As in cluster/api/storage/replicas.py.
const CAN_SWITCH = new Set(["Replicated", "OnOnlyMaster", "ReplicaOnOnlyMaster", "CannotFence", "WaitsForPeers"]);
const KEEP_CLAIMS = new Set(["pods", "deployments", "statefulsets", "daemonsets", "replicasets", "replicationcontrollers", "jobs", "cronjobs"]);

const nameOf = ({ metadata }) => metadata.name;
const fullName = ({ metadata }) => `${metadata.namespace}/${metadata.name}`;
const hasVolume = (pod, ...types) => (pod.spec.volumes ?? []).some((volume) => types.some((type) => volume[type]));
const hasScratch = (pod) => !isDone(pod) && hasVolume(pod, "emptyDir", "ephemeral");
const uses = (pod, claim) => claim.metadata.namespace === pod.metadata.namespace && claimsOf(pod).includes(nameOf(claim));
const volumeOf = (claim, { volumes }) => volumes?.find((volume) => nameOf(volume) === claim.spec.volumeName);
const note = (key, given = {}, isLoss = false) => ({ key, given, names: [], isLoss });

/** Return a note that introduces objects, or null if there are none. */
function listing(key, objects, { isLoss = false, named = nameOf, given = {} } = {}) {
  return objects?.length ? { ...note(key, { ...given, n: objects.length }, isLoss), names: objects.map(named) } : null;
}

/** Return whether a Pod holds back the deletion of a claim. */
function losesClaim(pod, { claims }) {
  return claims?.some((claim) => claim.metadata.deletionTimestamp && uses(pod, claim));
}

// --- drains and restarts ---

function isOnOneNode(claim, around) {
  const terms = volumeOf(claim, around)?.spec.nodeAffinity?.required?.nodeSelectorTerms ?? [];
  return isLocal(claim) || (terms.length === 1 && terms[0].matchExpressions?.some(({ key, values }) => key === "kubernetes.io/hostname" && values?.length === 1));
}

/** Return the message key for what becomes of an evicted Pod. */
function fateOf(pod, around) {
  if (!controllerOf(pod)) return "drain.alone";
  if (claimsOf(pod).length && !around.claims) return "drain.unknown";
  if (losesClaim(pod, around)) return "pods.lastUser";
  const here = (around.claims ?? []).filter((claim) => uses(pod, claim) && isOnOneNode(claim, around));
  if (!here.length) return "drain.moves";
  if (!here.every(survivalOf)) return "drain.stays";
  return here.every((claim) => CAN_SWITCH.has(survivalOf(claim).reason)) ? "drain.switches" : "drain.waits";
}

/** Return the notes about evicting `around.pods` from a node. */
export function drainNotes(isReady, around) {
  const { pods } = around;
  const fates = Map.groupBy(pods, (pod) => fateOf(pod, around));
  const ofFate = (key, isLoss) => listing(key, fates.get(key), { isLoss, named: fullName });
  return [
    note(pods.length ? "drain.text" : "drain.empty"),
    pods.length && !isReady && note("drain.notReady", {}, true),
    listing("pods.lastUser", pods.filter((pod) => losesClaim(pod, around)), { isLoss: true, named: fullName }),
    ofFate("drain.stays", true), ofFate("drain.waits", true), ofFate("drain.alone", true), ofFate("drain.unknown", true),
    listing("pods.scratch", pods.filter(hasScratch), { isLoss: true, named: fullName }),
    listing("drain.hostPath", pods.filter((pod) => hasVolume(pod, "hostPath")), { named: fullName }),
    ofFate("drain.switches"), ofFate("drain.moves"),
  ].filter(Boolean);
}

/** Return the notes about replacing a workload's Pods. */
export function restartNotes(workload, around) {
  const own = withDependents(workload, [...(around.owners ?? []), ...(around.pods ?? [])]);
  const pods = (around.pods ?? []).filter(({ metadata }) => own.has(metadata.uid));
  return [
    note("ask.restartText"),
    listing("pods.lastUser", pods.filter((pod) => losesClaim(pod, around)), { isLoss: true }),
    listing("pods.scratch", pods.filter(hasScratch)),
  ].filter(Boolean);
}

// --- deletions ---

/** Return the UIDs of an object and of all that the garbage collector deletes with it. */
function withDependents(object, candidates) {
  const doomed = new Set([object.metadata.uid]);
  for (let size = 0; size < doomed.size;) {
    size = doomed.size;
    for (const { metadata } of candidates) if (metadata.ownerReferences?.length && metadata.ownerReferences.every(({ uid }) => doomed.has(uid))) doomed.add(metadata.uid);
  }
  return doomed;
}

/** Return the notes about the files of claims that are deleted. */
function fileNotes(claims, around) {
  const policies = Map.groupBy(claims.filter((claim) => claim.spec.volumeName), (claim) => volumeOf(claim, around)?.spec.persistentVolumeReclaimPolicy.replace("Recycle", "Delete") ?? "");
  const lost = [...(policies.get("Delete") ?? []), ...(policies.get("") ?? [])];
  const backupOf = (claim) => lastBackup(claim.metadata, around.schedules)?.time;
  const saved = around.schedules ? lost.filter(backupOf) : [];
  return [
    listing("delete.files", policies.get("Delete"), { isLoss: true }),
    listing("delete.filesUnknown", policies.get(""), { isLoss: true }),
    listing("delete.filesKept", policies.get("Retain")),
    around.schedules && listing("delete.noBackup", lost.filter((claim) => !backupOf(claim)), { isLoss: true }),
    listing("delete.backup", saved, { given: { time: saved.map(backupOf).sort()[0] } }),
  ];
}

function ofClaim(claim, around) {
  const users = around.pods?.filter((pod) => pod.spec.nodeName && uses(pod, claim));
  return [
    claim.spec.volumeName ? fileNotes([claim], around) : note("delete.noVolume"),
    listing("delete.claimInUse", users, { isLoss: true }),
    users?.length && note("delete.afterClaim"),
  ];
}

function ofVolume({ spec, status }) {
  const isKept = spec.persistentVolumeReclaimPolicy === "Retain";
  return [
    status?.phase === "Bound" && note("delete.volumeBound", { claim: `${spec.claimRef.namespace}/${spec.claimRef.name}` }),
    isKept ? note("delete.volumeKept") : note("delete.volumeFiles", {}, true),
  ];
}

function ofNamespace(_, around) {
  return [
    note("delete.namespace"),
    listing("delete.pods", around.pods?.filter((pod) => !isDone(pod))),
    fileNotes(around.claims ?? [], around),
    around.schedules?.length && note("delete.backupPassword", {}, true),
  ];
}

/** Return the notes about a ConfigMap or a Secret. `type` is the field by which a Pod's volume names its kind. */
function ofSettings(type, object, { pods, schedules }) {
  const { name, labels = {} } = object.metadata;
  const isIt = (source) => source && !source.optional && (source.name ?? source.secretName) === name;
  const needsIt = ({ spec }) => [
    ...(spec.volumes ?? []).flatMap((volume) => [volume, ...(volume.projected?.sources ?? [])]).map((source) => source[type]),
    ...[...(spec.initContainers ?? []), ...spec.containers].flatMap(({ env = [], envFrom = [] }) => [...env.map(({ valueFrom }) => valueFrom?.[`${type}KeyRef`]), ...envFrom.map((source) => source[`${type}Ref`])]),
  ].some(isIt);
  return [
    note("delete.final"),
    listing("delete.needed", pods?.filter((pod) => !isDone(pod) && needsIt(pod)), { isLoss: true }),
    labels.owner === "helm" && note("delete.helmRecord", { release: labels.name, n: labels.version }, true),
    type === "secret" && schedules?.some(({ spec }) => spec.repository.secretName === name) && note("delete.backupPassword", {}, true),
  ];
}

/** Return the notes about any other object, which may own Pods and claims. */
function ofOwner(kind, object, around) {
  const [allPods, allClaims] = [around.pods ?? [], around.claims ?? []];
  const doomed = withDependents(object, [...(around.owners ?? []), ...allPods, ...allClaims]);
  const isDoomed = ({ metadata }) => doomed.has(metadata.uid);
  const pods = allPods.filter((pod) => isDoomed(pod) && !isDone(pod));
  const used = new Set(allPods.filter(isDoomed).flatMap(claimsOf));
  const isReplaced = controllerOf(object) && !isDone(object);
  return [
    kind.name === "pods" ? note(isReplaced ? "delete.podReplaced" : "delete.podGone") : [note("delete.text"), listing("delete.pods", pods)],
    listing("pods.scratch", pods.filter(hasScratch), { isLoss: true }),
    listing("pods.lastUser", pods.filter((pod) => losesClaim(pod, around)), { isLoss: true }),
    fileNotes(allClaims.filter(isDoomed), around),
    KEEP_CLAIMS.has(kind.name) && listing("delete.claimsKept", allClaims.filter((claim) => !isDoomed(claim) && !claim.metadata.deletionTimestamp && used.has(nameOf(claim)))),
    kind.custom && note("delete.operator"),
  ];
}

const OF_KIND = new Map(Object.entries({
  persistentvolumeclaims: ofClaim,
  persistentvolumes: ofVolume,
  namespaces: ofNamespace,
  secrets: (object, around) => ofSettings("secret", object, around),
  configmaps: (object, around) => ofSettings("configMap", object, around),
  customresourcedefinitions: ({ spec }) => [note("delete.definition", { kind: spec.names.kind }, true)],
}));

/** Return the notes about deleting an object. `around` has the objects of its namespace. */
export function deletionNotes(kind, object, around) {
  const release = object.metadata.annotations?.["meta.helm.sh/release-name"];
  const controller = kind.name !== "pods" && controllerOf(object);
  return [
    OF_KIND.has(kind.name) ? OF_KIND.get(kind.name)(object, around) : ofOwner(kind, object, around),
    controller && note("delete.controlled", { owner: `${controller.kind} ${controller.name}` }),
    release && !controller && note("delete.ofRelease", { release }),
    !(around.pods && around.claims) && note("delete.unchecked", {}, true),
  ].flat(Infinity).filter(Boolean);
}
