// Where an application's data is, and the federation's verdict on it. Follows federation/applications/status/summary.py. Pure.

import { ago, clock } from "./ages.js";

const VERDICTS = {
  Protected: { tone: "good", short: "can fail over", answer: "yes" },
  AtRisk: { tone: "warn", short: "failover at risk", answer: "at risk" },
  Recovering: { tone: "warn", short: "recovering", answer: "not while its data is being restored or moved" },
  Blocked: { tone: "bad", short: "recovery blocked", answer: "no, its recovery is blocked" },
};
const UNKNOWN = { tone: "quiet", short: "failover unknown", answer: "unknown" };

function drillNow(drill, now) {
  const { recovery } = drill;
  const recovered = recovery ? `recovered ${ago(recovery.time, now)} in ${recovery.seconds} s` : "never recovered";
  return [`${drill.cluster}: ${recovered}`, ...(recovery?.limits ?? []), drill.obstacle].filter(Boolean).join(", ");
}

function objectiveNow(accepted, seconds, source) {
  const measured = seconds === undefined ? "not measured" : `${seconds} s, measured by ${source}`;
  return accepted === undefined ? measured : `${measured}; objective ${accepted} s`;
}

/** Follows federation/applications/status/preparedness.py. */
function preparednessNow(data, now) {
  const since = (time) => Math.max(0, Math.floor((now - Date.parse(time)) / 1000));
  const drills = (data.drills ?? []).filter((drill) => !drill.isEnded).map((drill) => drillNow(drill, now));
  const measured = data.measurements;
  let [loss, recovery] = ["", ""];
  if (measured) {
    const lost = measured.point ? Math.max(measured.peakSeconds ?? 0, since(measured.point)) : measured.pointSource && 0;
    loss = objectiveNow(measured.lossObjective, lost, measured.pointSource);
    const isDown = measured.downSince && since(measured.downSince) > (measured.recoverySeconds ?? 0);
    const [seconds, source] = isDown ? [since(measured.downSince), "the current outage"] : [measured.recoverySeconds, measured.recoverySource];
    recovery = objectiveNow(measured.recoveryObjective, seconds, source);
  }
  return {
    drills: drills.join("; "),
    replicas: (data.replicas ?? []).map((replica) => `${replica.cluster}: ${replica.isFresh ? "fresh" : `not fresh, ${replica.message}`}`).join("; "),
    loss: data.operation ? "" : loss,
    recovery,
  };
}

/** Follows `describe_prospect` in federation/applications/status/losses.py. */
function prospect(place, now) {
  const earlier = Object.values(place.earlier ?? {});
  const from = {
    Source: `the last writes${earlier.length ? " of the intact claims" : ""}`,
    Replica: "the follower",
    Copy: "the copy",
    Backup: place.backup ? `backup ${place.backup}` : "the newest backup",
  }[place.source];
  const needed = Object.entries(place.earlier ?? {}).filter(([claim]) => !place.spare?.includes(claim));
  const time = [place.time, ...needed.map(([, since]) => since)].filter(Boolean).sort()[0];
  const loss = place.source === "Source" && !earlier.length ? "nothing" : time ? `the writes after ${clock(time)} (${ago(time, now)})` : "an unknown number of writes";
  const older = place.spare?.length ? `; these claims on missing nodes are older: ${place.spare.join(", ")}` : "";
  return `continues from ${from} in ${place.cluster}, and loses ${loss}${older}`;
}

/** While an application writes nothing, its cluster has the time until which the standby's copy is current. */
function withCurrentCopy(data, source) {
  const { standby, measurements } = data;
  const time = source?.currentCopies[standby?.copy];
  if (!time || time <= standby.time) return data;
  const isLater = measurements?.point && measurements.point < time && !standby.obstacle;
  return {
    ...data,
    standby: { ...standby, time },
    places: data.places?.map((place) => (place.source === "Copy" && place.time === standby.time ? { ...place, time } : place)),
    measurements: isLater ? { ...measurements, point: time, pointSource: "the standby's copy" } : measurements,
  };
}

/** Summarize the state of a BackupSchedule's data at the time `now`. `source` is the cluster with the data. */
export function dataNow(stored, now, source, isKnown) {
  const data = withCurrentCopy(stored, source);
  const { verdict, operation, standby } = data;
  const choice = data.places?.find((place) => operation || !place.obstacle);
  const isJudged = isKnown && Object.hasOwn(VERDICTS, verdict?.state);
  const running = operation && `a ${operation.type.toLowerCase()} is running`;
  return {
    ...(isJudged ? VERDICTS[verdict.state] : UNKNOWN),
    ...(running && isJudged && verdict.state === "Recovering" ? { short: running } : {}),
    why: isJudged && verdict.state !== "Protected" ? verdict.why : "",
    operation: running ? [running, operation.stage, operation.message].filter(Boolean).join(": ") : "",
    where: data.cluster ? `in ${data.cluster}` : "in no cluster",
    ...preparednessNow(data, now),
    deadNodes: (data.deadNodes ?? []).map((node) => ({ claims: [], ...node })),
    backupTime: data.backupTime || data.restored?.backupTime || "",
    standby: [standby?.time && `copied to ${standby.cluster} ${ago(standby.time, now)}`, ...Object.entries(standby?.earlier ?? {}).map(([claim, time]) => `claim ${claim} ${ago(time, now)}`), standby?.obstacle, standby?.message].filter(Boolean).join("; "),
    points: [...(data.points ?? []), ...(standby?.time && standby.until ? [{ ...standby, source: "Copy" }] : [])].reverse(),
    prediction: choice && isJudged ? prospect(choice, now) : "",
    warnings: (data.warnings ?? []).map((warning) => warning.message).join("; "),
  };
}
