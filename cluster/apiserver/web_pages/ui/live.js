// The UI's cache of the cluster. Each kind is watched from the time a page first needs it.

import { Connection } from "./connection.js";
import { gathered } from "./dom.js";
import { kindOf } from "./kinds.js";
import { ProblemList } from "./problem_list.js";
import { WITH_STATE, eventRecord, plainRecord } from "./records.js";
import { Store } from "./store.js";

const RECORDS = new Map([...WITH_STATE, ["events", eventRecord]]);
const USAGE_EVERY = 15_000; // ms

export class Live {
  #stores = new Map();
  #api;

  /** `changed` is called, in batches, when the data changes. */
  constructor(api, rights, changed) {
    this.api = api;
    this.rights = rights;
    this.changed = gathered(changed, 120);
    this.scope = null;
    this.#api = api.again();
    this.usage = null;
    this.connection = new Connection(api, () => this.state === "waiting", this.changed);
  }

  /** Set the scope to one namespace, or to all. */
  look(scope) {
    if (scope === this.scope) return;
    this.#api.close();
    this.#api = this.api.again();
    this.#stores.clear();
    this.scope = scope;
    this.usage = null;
    this.#metering = false;
    this.problems = new ProblemList(this.#api, this.rights, this.connection, scope, this.changed);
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
    store.follow(this.#api, this.rights, kindOf(name), { namespace: this.scope }, this.changed);
    return store;
  }

  /** Return the records of a kind. */
  all(name) {
    return [...this.store(name).all.values()];
  }

  /** The worst state of all watches, for the connection indicator. */
  get state() {
    if (this.connection.isSilent) return "waiting";
    const states = new Set([...this.#stores.values(), ...(this.problems?.stores ?? [])].map((store) => store.state));
    return ["waiting", "loading"].find((state) => states.has(state)) ?? "live";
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

