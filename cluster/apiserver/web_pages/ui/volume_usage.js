// The usage of claims' volumes, from Prometheus or else from the kubelets, depending on the user's permissions.

import { path } from "./api.js";
import { IS_MONITORED } from "./history.js";
import { kindOf } from "./kinds.js";
import { Polled } from "./polling.js";

const QUERY = "/prometheus/api/v1/query";
const EVERY = 60_000; // ms; kubelets do not measure more often
const NODES = 20; // maximum number of nodes to query individually
const SHARED = 2; // a file system this many times the claim's size is considered shared

export class Fullness {
  #polled = null;
  #asked = "";
  #isClosed = false;

  /** Track one claim or, without a `name`, all claims in one or all namespaces. */
  constructor(app, { namespace, name = "" }, changed) {
    Object.assign(this, { app, namespace, name, changed });
  }

  close() {
    this.#isClosed = true;
    this.#polled?.close();
  }

  /**
   * Return `{used, available, share, isShared}` for a claim's record, or null if unknown. For a volume on a shared disk,
   * the figures are the disk's.
   */
  of(claim) {
    if (!this.#isClosed) this.#follow();
    const measured = this.#polled?.value?.get(`${claim.namespace}/${claim.name}`);
    if (!measured || !(measured.capacity > 0)) return null;
    const share = 1 - measured.available / measured.capacity;
    return { ...measured, share, isShared: measured.capacity > SHARED * claim.size };
  }

  /** Restart polling when the set of nodes that use the claims changes. */
  #follow() {
    const pods = this.app.live.store("pods");
    if (this.#polled && pods.version === this.version) return;
    this.version = pods.version;
    const isUser = (pod) => pod.node && !pod.isDone && (this.name ? pod.namespace === this.namespace && pod.claims.includes(this.name) : pod.claims.length);
    const nodes = [...new Set([...pods.all.values()].filter(isUser).map((pod) => pod.node))].sort();
    if (this.#polled && String(nodes) === this.#asked) return;
    this.#asked = String(nodes);
    const known = this.#polled?.value ?? null;
    this.#polled?.close();
    this.#polled = new Polled(this.app, (api) => this.#read(api, nodes), this.changed, EVERY);
    this.#polled.value = known;
  }

  async #read(api, nodes) {
    const { rights } = this.app;
    if (!nodes.length) return new Map();
    if (IS_MONITORED && await rights.mayRead(QUERY)) return remembered(api, this.namespace);
    if (nodes.length > NODES || !(await rights.may("get", kindOf("nodes"), { subresource: "proxy" }))) return null;
    return new Map((await Promise.all(nodes.map((node) => told(api, node)))).flat());
  }
}

async function remembered(api, namespace) {
  const query = `{__name__=~"kubelet_volume_stats_(used|available|capacity)_bytes"${namespace && `,namespace=${JSON.stringify(namespace)}`}}`;
  const answer = await api.request(`${QUERY}?${new URLSearchParams({ query })}`);
  const byClaim = new Map();
  for (const { metric, value } of answer.data?.result ?? []) {
    const key = `${metric.namespace}/${metric.persistentvolumeclaim}`;
    byClaim.set(key, { ...byClaim.get(key), [metric.__name__.split("_")[3]]: Number(value[1]) });
  }
  return byClaim;
}

/** Fetch one node's volume statistics. An unresponsive node does not affect the others. */
async function told(api, node) {
  try {
    const { pods = [] } = await api.request(`${path(kindOf("nodes"), "", node, "proxy")}/stats/summary`);
    return pods.flatMap((pod) => pod.volume ?? []).filter((volume) => volume.pvcRef)
      .map((volume) => [`${volume.pvcRef.namespace}/${volume.pvcRef.name}`, { used: volume.usedBytes, available: volume.availableBytes, capacity: volume.capacityBytes }]);
  } catch (error) {
    if (error.code === undefined) throw error;
    return [];
  }
}
