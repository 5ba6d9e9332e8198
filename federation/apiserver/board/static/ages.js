// Formats ages and times for display. Pure: the current time is an argument.

const STEPS = [["d", 86_400], ["h", 3600], ["min", 60]];

/** Return an age such as `4 min`: `now` if under a minute or in the future, and empty for an invalid time. */
export function age(time, now) {
  const seconds = (now - Date.parse(time)) / 1000;
  if (Number.isNaN(seconds)) return "";
  const [unit, length] = STEPS.find(([, length]) => seconds >= length) ?? ["", 0];
  return unit ? `${Math.floor(seconds / length)} ${unit}` : "now";
}

export function since(time, now) {
  const elapsed = age(time, now);
  return elapsed === "now" ? "for under a minute" : elapsed && `for ${elapsed}`;
}

export function ago(time, now) {
  const elapsed = age(time, now);
  return elapsed === "now" ? "just now" : elapsed && `${elapsed} ago`;
}

/** Return the time of day in the browser's time zone. */
export function clock(time) {
  return new Date(time).toLocaleTimeString("en-GB", { hour: "2-digit", minute: "2-digit" });
}
