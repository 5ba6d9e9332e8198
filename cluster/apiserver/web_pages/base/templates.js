// Messages with `{names}`. Pure.

/** Return the form of a message such as `one thing|{n} things`: the first one if `n` is 1. */
export function formOf(message, given) {
  const forms = message.split("|");
  return forms.length > 1 && Number(given.n) !== 1 ? forms[1] : forms[0];
}

export function filled(message, given = {}) {
  return formOf(message, given).replace(/\{(\w+)\}/g, (whole, name) => String(given[name] ?? whole));
}
