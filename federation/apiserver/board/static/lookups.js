// What the details panel requests for the selection, because a watch of it would be too large.

import { ApiError, path } from "./api.js";
import { CLUSTER_DNS_POLICIES, DNS_POLICIES, NAMED, PODS } from "./kinds.js";
import { isOf, podRecords } from "./pods.js";
import { described, policyFor } from "./policies.js";

const POD_PAGES = 4;

/** The result of the latest request. */
export class Lookup {
  #key = null;
  #isExpired = false;
  #result = null;

  constructor(changed) {
    this.changed = changed;
  }

  /** Return the result for `key`, or null until `request()` has it. */
  of(key, request) {
    if (key !== this.#key) this.#result = null;
    if (key !== this.#key || this.#isExpired) {
      [this.#key, this.#isExpired] = [key, false];
      request().then((result) => {
        if (key === this.#key) this.#result = result;
        this.changed();
      });
    }
    return this.#result;
  }

  /** Repeat the request at the next use. The result stays until then. */
  expire() {
    this.#isExpired = true;
  }
}

/** Return the records of an application's Pods, or why they cannot be listed. */
export async function fetchPods(api, placement) {
  const pods = [];
  try {
    for (let page = 0, next = ""; page === 0 || (next && page < POD_PAGES); page += 1) {
      const answer = await api.request(`${path(PODS, placement.namespace)}?limit=500${next && `&continue=${encodeURIComponent(next)}`}`);
      pods.push(...(answer.items ?? []).filter((pod) => isOf(placement, pod)));
      next = answer.metadata?.continue ?? "";
    }
    return podRecords(pods);
  } catch (failure) {
    if (!(failure instanceof ApiError)) throw failure;
    return failure.code === 403 ? "you may not read them" : failure.message;
  }
}

/** Describe the DNS policy of a Service, an Ingress or an HTTPRoute. */
export async function fetchPolicy(api, { kind, namespace, name }) {
  try {
    const found = await Promise.all([api.request(path(NAMED[kind], namespace, name)), api.items(path(DNS_POLICIES, namespace)), api.items(path(CLUSTER_DNS_POLICIES))]);
    return described(policyFor(...found));
  } catch (failure) {
    if (!(failure instanceof ApiError)) throw failure;
    return { strategy: "", policy: failure.code === 403 ? "unknown: you may not read it" : `unknown: ${failure.message}` };
  }
}
