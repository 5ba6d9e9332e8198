// Finds out whether what a page shows is still current.

import { now } from "./clock.js";

const PROBE_EVERY = 2500; // ms
const PROBE_TIMEOUT = 2000;
const PROBES_PER_TOKEN_CHECK = 6;
const STALE = 4000; // ms without an update before the data counts as old
const RECONNECT_AFTER = 10_000; // ms without a response before reconnecting, possibly to another server

export class Connection {
  isSilent = false;
  #answered = Date.now();
  #updated = now();

  /** `isWaiting()`: whether a watch of the page is interrupted. `changed` is called when the state may have changed. */
  constructor(api, isWaiting, changed) {
    this.isWaiting = isWaiting;
    this.#probe(api, changed);
  }

  /** The time of the last update in ms if the data is old, and otherwise 0. */
  get staleSince() {
    return (this.isSilent || this.isWaiting()) && now() - this.#updated > STALE ? this.#updated : 0;
  }

  /** Probe the server until `api` is closed. Neither a server that loses power nor a token that expires ends a watch. */
  async #probe(api, changed) {
    for (let round = 1; !api.closed; round += 1) {
      await new Promise((done) => setTimeout(done, PROBE_EVERY));
      if (document.hidden || api.closed) continue;
      const wasSilent = this.isSilent;
      this.isSilent = !(await api.answers("icon.svg", PROBE_TIMEOUT));
      if (!this.isSilent) this.#answered = Date.now();
      else if (Date.now() - this.#answered > RECONNECT_AFTER) dispatchEvent(new Event("offline")); // reconnects all watches
      const isCurrent = !this.isSilent && !this.isWaiting();
      if (isCurrent) this.#updated = now();
      if (wasSilent || !isCurrent) changed();
      if (!this.isSilent && round % PROBES_PER_TOKEN_CHECK === 0) api.checkToken();
    }
  }
}
