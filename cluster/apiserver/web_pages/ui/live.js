// The UI's cache of the cluster. Each kind is watched from the time a page first needs it.

import { gathered } from "./dom.js";
import { kindOf, path } from "./kinds.js";
import { WITH_STATE, eventRecord, plainRecord } from "./records.js";
import { Store } from "./store.js";

const RECORDS = new Map([...WITH_STATE, ["events", eventRecord]]);
const RETRY_DELAY = 60_000; // ms before a forbidden resource is retried
const USAGE_EVERY = 15_000;
const FEEL_EVERY = 2500;
const PROBE_TIMEOUT = 2000; // timeout of the liveness probe, in ms
const RECONNECT_AFTER = 10_000; // ms without a response before reconnecting, possibly to another server

export class Live {
  #stores = new Map();
  #api;

  /** `changed` is called, in batches, when the data changes. */
  constructor(api, rights, { changed, signedOut }) {
    this.api = api;
    this.rights = rights;
    this.signedOut = signedOut;
    this.changed = gathered(changed, 120);
    this.scope = "";
    this.#api = api.again();
    this.usage = null;
    this.heard = Date.now();
    this.isSilent = false;
    this.#probe();
  }

  /**
   * Probe the API server. A server that loses power does not close its connections, so stale data would otherwise look current
   * for minutes.
   */
  async #probe() {
    while (!this.api.closed) {
      await new Promise((done) => setTimeout(done, FEEL_EVERY));
      if (document.hidden || this.api.closed) continue;
      const answers = await this.api.answers("icon.svg", PROBE_TIMEOUT);
      if (answers) this.heard = Date.now();
      else if (Date.now() - this.heard > RECONNECT_AFTER) dispatchEvent(new Event("offline")); // force all connections to reconnect
      if (answers === this.isSilent || !answers) this.changed();
      this.isSilent = !answers;
    }
  }

  /** Set the scope to one namespace, or to all. */
  look(scope) {
    this.#api.close();
    this.#api = this.api.again();
    this.#stores.clear();
    this.scope = scope;
    this.usage = null;
    this.#metering = false;
  }

  close() {
    this.#api.close();
  }

  /** Return the store for a kind. Its `state` is loading, live, waiting or forbidden. */
  store(name) {
    const known = this.#stores.get(name);
    if (known) return known;
    const store = new Store(RECORDS.get(name) ?? plainRecord(name), () => {
      store.version += 1;
      this.changed();
    });
    store.version = 0;
    this.#stores.set(name, store);
    this.#follow(name, store, this.#api);
    return store;
  }

  /** The worst state of all watches, for the connection indicator. */
  get state() {
    if (this.isSilent) return "waiting";
    const states = new Set([...this.#stores.values()].map((store) => store.state));
    return ["waiting", "loading"].find((state) => states.has(state)) ?? "live";
  }

  async #follow(name, store, api) {
    const kind = kindOf(name);
    const namespace = kind.namespaced ? this.scope : "";
    const state = (word, detail = "") => {
      store.state = word;
      store.detail = detail;
      this.changed();
    };
    try {
      if (!(await this.rights.may("list", kind, { namespace }))) {
        state("forbidden");
        setTimeout(() => { if (!api.closed) this.#follow(name, store, api); }, RETRY_DELAY);
        return;
      }
    } catch (error) {
      if (api.closed) return;
      if (error.code === 401) { this.signedOut(); return; }
      state("waiting", error.message);
      setTimeout(() => { if (!api.closed) this.#follow(name, store, api); }, 2000);
      return;
    }
    await api.follow(path(kind, namespace), {
      begin: () => store.begin(),
      items: (objects) => store.items(objects),
      end: () => { store.end(); this.changed(); },
      change: (type, object) => store.change(type, object),
      state,
      signedOut: this.signedOut,
    });
  }

  #metering = false;

  /** Return CPU and memory usage by Pod and node, refreshed while it is displayed, or null without metrics. */
  measured() {
    if (!this.#metering) {
      this.#metering = true;
      this.#meter(this.#api);
    }
    return this.usage;
  }

  async #meter(api) {
    const { usageOf } = await import("./usage.js");
    while (!api.closed) {
      if (!document.hidden) {
        const usage = await usageOf(api, this.rights, this.scope);
        if (api.closed) return;
        this.usage = usage;
        this.changed();
      }
      await new Promise((done) => setTimeout(done, USAGE_EVERY));
    }
  }
}

