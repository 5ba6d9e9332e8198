// Parse and format CPU and memory quantities. Pure.

const UNITS = {
  n: 1e-9, u: 1e-6, m: 1e-3, "": 1, k: 1e3, M: 1e6, G: 1e9, T: 1e12, P: 1e15, E: 1e18,
  Ki: 2 ** 10, Mi: 2 ** 20, Gi: 2 ** 30, Ti: 2 ** 40, Pi: 2 ** 50, Ei: 2 ** 60,
};

/** Parse a quantity: `250m` is 0.25. Return 0 if it is invalid. */
export function quantity(text) {
  const [, amount, unit] = /^([-+.0-9]+(?:[eE][-+]?[0-9]+)?)([a-zA-Z]*)$/.exec(String(text ?? "")) ?? [];
  return (Number(amount) || 0) * (UNITS[unit ?? ""] ?? 0);
}

/** Format CPU cores: `0.25`, `3.5`, `12`. */
export function cores(value) {
  if (value < 0.01) return value > 0 ? "<0.01" : "0";
  return value < 10 ? String(Number(value.toFixed(2))) : String(Math.round(value));
}

/** Format bytes: `310 MiB`. */
export function bytes(value) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  let at = 0;
  while (value >= 1000 && at < units.length - 1) {
    value /= 1024;
    at += 1;
  }
  return `${value < 10 && at ? Number(value.toFixed(1)) : Math.round(value)} ${units[at]}`;
}
