// Messages with `{names}`. Pure.

/** Return a message with its names filled in. In `one thing|{n} things`, the first form is used when `n` is 1. */
export function filled(message, given = {}) {
  const [one, many = one] = message.split("|");
  return (Number(given.n) === 1 ? one : many).replace(/\{(\w+)\}/g, (whole, name) => String(given[name] ?? whole));
}
