// Where an application's data is, and whether it could fail over. Follows federation/placement/status/data.py. Pure.

const VERDICTS = {
  Protected: { tone: "good", short: "can fail over", answer: "yes" },
  AtRisk: { tone: "warn", short: "failover at risk", answer: "at risk" },
  Recovering: { tone: "warn", short: "recovering", answer: "not while its data is being restored or moved" },
  Blocked: { tone: "bad", short: "recovery blocked", answer: "no, its recovery is blocked" },
};

/** Summarize `spec.data` of a BackupSchedule's Placement at the time `now`. */
export function dataNow(data, now) {
  const backupTime = data.backupTime || data.restored?.backupTime || "";
  const copyTime = data.standby?.time ?? "";
  const recoveryPoint = copyTime > backupTime ? copyTime : backupTime;
  const holds = [...(data.holds ?? [])];
  if (!data.operation && recoveryPoint && (now - Date.parse(recoveryPoint)) / 1000 > (data.maxAgeSeconds ?? Infinity)) {
    holds.push({ message: `the last backup is older than maxAgeSeconds (${data.maxAgeSeconds})` });
  }
  if (!holds.length && !data.operation && (!data.backup || data.message)) holds.push({ message: data.message || "no backup is known" });
  const [whenHeld, whenFree] = data.operation || !data.cluster ? ["Blocked", "Recovering"] : ["AtRisk", "Protected"];
  return {
    ...VERDICTS[holds.length ? whenHeld : whenFree],
    where: data.cluster ? `in ${data.cluster}` : "in no cluster",
    backupTime,
    copyTime,
    startsFrom: [copyTime ? `the warm standby in ${data.standby.cluster}` : "a backup", data.standby?.message].filter(Boolean).join(": "),
    why: holds.map((hold) => hold.message).join("; "),
    command: holds.find((hold) => hold.command)?.command ?? "",
    unmergedIn: (data.unmerged ?? []).map((kept) => kept.cluster).join(", "),
  };
}
