// The cluster as the page has it: each kind is followed from when a page first wants it, and kept.

import { gathered } from "./dom.js";
import { kindOf, path } from "./kinds.js";
import { WITH_STATE, eventRecord, plainRecord } from "./records.js";
import { Store } from "./store.js";

const RECORDS = new Map([...WITH_STATE, ["events", eventRecord]]);
const AGAIN = 60_000; // ms until what was refused is asked for once more
const USAGE_EVERY = 15_000;
const FEEL_EVERY = 2500;
const PATIENCE = 2000; // ms for the smallest answer there is
const GIVEN_UP = 10_000; // ms of silence after which another server is looked for

export class Live {
  #stores = new Map();
  #api;

  /** `changed` is told, at most every few moments, that something is different. */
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
    this.#feel();
  }

  /**
   * Whether the apiserver is there. One that lost its power does not even say that its connections are gone, and what is
   * on the page would look true for minutes.
   */
  async #feel() {
    while (!this.api.closed) {
      await new Promise((done) => setTimeout(done, FEEL_EVERY));
      if (document.hidden || this.api.closed) continue;
      const answers = await this.api.answers("icon.svg", PATIENCE);
      if (answers) this.heard = Date.now();
      else if (Date.now() - this.heard > GIVEN_UP) dispatchEvent(new Event("offline")); // connections begin anew
      if (answers === this.isSilent || !answers) this.changed();
      this.isSilent = !answers;
    }
  }

  /** Of one namespace, or of all. */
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

  /** All that is there of a kind. Its `state` is loading, live, waiting or forbidden. */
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

  /** The worst state of what is followed, for the sign that tells whether the page is up to date. */
  get state() {
    if (this.isSilent) return "waiting";
    const states = new Set([...this.#stores.values()].map((one) => one.state));
    return ["waiting", "loading"].find((one) => states.has(one)) ?? "live";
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
        setTimeout(() => { if (!api.closed) this.#follow(name, store, api); }, AGAIN);
        return;
      }
    } catch (fault) {
      if (api.closed) return;
      if (fault.code === 401) { this.signedOut(); return; }
      state("waiting", fault.message);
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

  /** CPU and memory in use by Pod and node, renewed while somebody looks; null where nobody measures. */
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
        const found = await usageOf(api, this.rights, this.scope);
        if (api.closed) return;
        this.usage = found;
        this.changed();
      }
      await new Promise((done) => setTimeout(done, USAGE_EVERY));
    }
  }
}

