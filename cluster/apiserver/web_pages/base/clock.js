// The API server's time. Objects carry its timestamps, and a browser's own clock can be wrong by any amount.

const PRECISION = 1000; // ms; a Date header has whole seconds

let offset = 0;

/** Return the server's time in ms. */
export function now() {
  return Date.now() + offset;
}

/** Follow the Date header of a response. */
export function setClock(response) {
  const measured = Date.parse(response.headers.get("Date")) + PRECISION / 2 - Date.now();
  if (Math.abs(measured - offset) > PRECISION) offset = measured;
}
