// Symbols and labels for states, so that none is conveyed by colour alone.

export const HEALTH = {
  Ready: { sign: "●", tone: "good", label: "Ready" },
  Suspect: { sign: "◐", tone: "warn", label: "Suspect" },
  Unreachable: { sign: "✕", tone: "bad", label: "Unreachable" },
  Isolated: { sign: "◌", tone: "cut", label: "Isolated" },
  Pending: { sign: "○", tone: "quiet", label: "Pending" },
  Leaving: { sign: "→", tone: "quiet", label: "Leaving" },
};

export const STATE = {
  Applied: { sign: "✓", tone: "good", label: "Applied" },
  Running: { sign: "▸", tone: "good", label: "Running" },
  Moved: { sign: "✓", tone: "good", label: "Moved" },
  Starting: { sign: "◔", tone: "warn", label: "Starting" },
  Unknown: { sign: "?", tone: "quiet", label: "Unknown" },
  Pending: { sign: "…", tone: "warn", label: "Pending" },
  Moving: { sign: "⇢", tone: "warn", label: "Moving" },
  Deleting: { sign: "⌫", tone: "warn", label: "Deleting" },
  Unplaced: { sign: "!", tone: "bad", label: "Unplaced" },
  Conflict: { sign: "≠", tone: "bad", label: "Conflict" },
  Failed: { sign: "✕", tone: "bad", label: "Failed" },
  Suspended: { sign: "‖", tone: "quiet", label: "Suspended" },
  Nowhere: { sign: "○", tone: "bad", label: "Nowhere" },
  RollingOut: { sign: "↻", tone: "warn", label: "Rolling out" },
  AwaitingApproval: { sign: "?", tone: "warn", label: "Needs approval" },
  Paused: { sign: "‖", tone: "quiet", label: "Paused" },
  Halted: { sign: "✕", tone: "bad", label: "Halted" },
  RolledBack: { sign: "↶", tone: "bad", label: "Rolled back" },
  Gone: { sign: "–", tone: "quiet", label: "Gone" },
};

/** The states of one cluster in a rollout. */
export const TURN = {
  Updated: { sign: "✓", tone: "good", label: "Updated" },
  Waiting: { sign: "…", tone: "quiet", label: "Waiting" },
  Draining: { sign: "⇢", tone: "warn", label: "Draining" },
  Stopping: { sign: "◔", tone: "warn", label: "Stopping" },
  Updating: { sign: "↻", tone: "warn", label: "Updating" },
  Reverting: { sign: "↶", tone: "warn", label: "Reverting" },
};

/** The sign of a problem, by its tone. */
export const SIGNS = { bad: "✕", warn: "!" };

export function many(count, singular, more = `${singular}s`) {
  return `${count.toLocaleString("en")} ${count === 1 ? singular : more}`;
}

/** `a`, `a and b`, `a, b and 3 more clusters`. */
export function named(names, limit = 3) {
  const shown = names.slice(0, names.length > limit ? limit - 1 : limit);
  const rest = names.length - shown.length;
  const all = rest ? [...shown, many(rest, "more cluster")] : shown;
  return all.length < 2 ? all.join("") : `${all.slice(0, -1).join(", ")} and ${all.at(-1)}`;
}
