// Where an application's data is, and whether it could fail over. Follows federation/applications/status/summary.py. Pure.

import { ago, clock } from "./ages.js";

const VERDICTS = {
  Protected: { tone: "good", short: "can fail over", answer: "yes" },
  AtRisk: { tone: "warn", short: "failover at risk", answer: "at risk" },
  Recovering: { tone: "warn", short: "recovering", answer: "not while its data is being restored or moved" },
  Blocked: { tone: "bad", short: "recovery blocked", answer: "no, its recovery is blocked" },
};
/** Follows federation/api/records/reasons.py. */
const BRIEF = ["ReadingClaims", "SourceUndecided", "StandbyNotChecked"];

function drillNow(drill, now) {
  const { recovery } = drill;
  const recovered = recovery ? `recovered ${ago(recovery.time, now)} in ${recovery.seconds} s` : "never recovered";
  const isOverdue = now > Date.parse(drill.overdueTime);
  const problem = drill.error ? "the last drill failed" : isOverdue ? "the drill is overdue" : "";
  return { text: [`${drill.cluster}: ${recovered}`, ...(recovery?.limits ?? []), problem, drill.obstacle].filter(Boolean).join(", "), miss: isOverdue ? `the drill in ${drill.cluster} is overdue` : "" };
}

function objectiveNow(what, accepted, seconds, source) {
  const measured = seconds === undefined ? "not measured" : `${seconds} s, measured by ${source}`;
  const isMissed = seconds > accepted;
  return {
    text: accepted === undefined ? measured : `${measured}; objective ${accepted} s${isMissed ? ", missed" : ""}`,
    miss: isMissed ? `the ${what} of ${seconds} s exceeds the objective of ${accepted} s` : "",
  };
}

/** Follows federation/applications/status/preparedness.py. */
function preparednessNow(data, now) {
  const since = (time) => Math.max(0, Math.floor((now - Date.parse(time)) / 1000));
  const drills = (data.drills ?? []).filter((drill) => !drill.isEnded).map((drill) => drillNow(drill, now));
  const measured = data.measurements;
  let [loss, recovery] = [null, null];
  if (measured) {
    const lost = measured.point ? Math.max(measured.peakSeconds ?? 0, since(measured.point)) : measured.pointSource && 0;
    loss = objectiveNow("loss", measured.lossObjective, lost, measured.pointSource);
    const isDown = measured.downSince && since(measured.downSince) > (measured.recoverySeconds ?? 0);
    const [seconds, source] = isDown ? [since(measured.downSince), "the current outage"] : [measured.recoverySeconds, measured.recoverySource];
    recovery = objectiveNow("recovery time", measured.recoveryObjective, seconds, source);
  }
  return {
    drills: drills.map((drill) => drill.text).join("; "),
    replicas: (data.replicas ?? []).map((replica) => `${replica.cluster}: ${replica.isFresh ? "fresh" : `not fresh, ${replica.message}`}`).join("; "),
    loss: loss?.text ?? "",
    recovery: recovery?.text ?? "",
    missed: [...drills, loss, recovery].map((each) => each?.miss).filter(Boolean).join("; "),
  };
}

/** Follows `describe_prospect` in federation/applications/status/losses.py. */
function prospect(place, now) {
  const earlier = Object.values(place.earlier ?? {});
  const from = {
    Source: `the last writes${earlier.length ? " of the intact claims" : ""}`,
    Replica: "the replica",
    Copy: "the copy",
    Backup: place.backup ? `backup ${place.backup}` : "the newest backup",
  }[place.source];
  const needed = Object.entries(place.earlier ?? {}).filter(([claim]) => !place.spare?.includes(claim));
  const time = [place.time, ...needed.map(([, since]) => since)].filter(Boolean).sort()[0];
  const loss = place.source === "Source" && !earlier.length ? "nothing" : time ? `the writes after ${clock(time)} (${ago(time, now)})` : "an unknown number of writes";
  return `continues from ${from} in ${place.cluster}, and loses ${loss}`;
}

function holdsNow(data, now) {
  const holds = [...(data.holds ?? [])];
  if (data.operation) return holds;
  const recoveryPoint = [backupTimeOf(data), data.standby?.obstacle ? "" : data.standby?.time ?? ""].sort()[1];
  if (recoveryPoint && (now - Date.parse(recoveryPoint)) / 1000 > (data.maxAgeSeconds ?? Infinity)) {
    holds.push({ message: `the last backup is older than maxAgeSeconds (${data.maxAgeSeconds})` });
  }
  const { point, lossObjective } = data.measurements ?? {};
  if (!holds.length && point && (now - Date.parse(point)) / 1000 > (lossObjective ?? Infinity)) {
    holds.push({ message: `a failover would lose more than the accepted ${lossObjective} s` });
  }
  if (!holds.length && (!data.backup || data.message || !data.places?.length)) {
    holds.push({ message: data.message || (data.backup ? "the federation has not checked it yet" : "no backup is known") });
  }
  return holds;
}

function backupTimeOf(data) {
  return data.backupTime || data.restored?.backupTime || "";
}

function needsPerson(hold) {
  return !(hold.until || BRIEF.includes(hold.reason) || (hold.reason === "NotFenced" && !hold.command));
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
export function dataNow(stored, now, source) {
  const data = withCurrentCopy(stored, source);
  const holds = holdsNow(data, now);
  const [main, ...others] = holds;
  const verdict = data.operation || !data.cluster ? (holds.some(needsPerson) ? "Blocked" : "Recovering") : main ? "AtRisk" : "Protected";
  const choice = data.places?.find((place) => data.operation || !place.obstacle);
  const { outage, standby } = data;
  const findings = (data.warnings ?? []).filter((warning) => warning.command?.includes(" --acknowledge "));
  return {
    ...VERDICTS[verdict],
    ...(outage && !outage.isExpected ? { tone: "bad", short: "application down" } : {}),
    where: data.cluster ? `in ${data.cluster}` : "in no cluster",
    ...preparednessNow(data, now),
    down: outage?.message ?? "",
    deadNodes: (data.deadNodes ?? []).map((node) => ({ claims: [], ...node })),
    backupTime: backupTimeOf(data),
    standby: [standby?.time && `copied to ${standby.cluster} ${ago(standby.time, now)}`, ...Object.entries(standby?.earlier ?? {}).map(([claim, time]) => `claim ${claim} ${ago(time, now)}`), standby?.obstacle, standby?.message].filter(Boolean).join("; "),
    points: [...(data.points ?? []), ...(standby?.time && standby.until ? [{ ...standby, source: "Copy" }] : [])].reverse(),
    prediction: choice ? prospect(choice, now) : "",
    why: main ? `${main.message}${main.until ? ` (until ${clock(main.until)})` : ""}` : "",
    otherReasons: others.map((hold) => hold.message).join("; "),
    findings: findings.map((finding) => finding.message).join("; "),
    command: (main ?? findings[0])?.command ?? "",
    unmergedIn: (data.unmerged ?? []).map((kept) => kept.cluster).join(", "),
  };
}
