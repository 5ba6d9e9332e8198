/** Per-cluster object and replica counts, updated incrementally. */
export class Tally {
  #of = new Map();

  of(cluster) {
    return this.#of.get(cluster) ?? { objects: 0, failing: 0, pending: 0, wanted: 0, ready: 0, leaving: 0 };
  }

  changed(before, after) {
    if (before) this.#add(before, -1);
    if (after) this.#add(after, 1);
  }

  #add(placement, sign) {
    for (const copy of placement.copies) {
      const tally = this.#at(copy.name);
      tally.objects += sign;
      if (copy.state === "Failed" || copy.state === "Conflict") tally.failing += sign;
      else if (copy.state !== "Applied") tally.pending += sign;
      if (copy.wanted !== null) {
        const [wanted, ready] = placement.kind === "Job" ? [0, 0] : [copy.wanted, copy.ready ?? 0];
        tally.wanted += sign * wanted;
        tally.ready += sign * ready;
      }
    }
    for (const entry of [...placement.tombstones, ...placement.evicting]) this.#at(entry.cluster).leaving += sign;
  }

  #at(cluster) {
    if (!this.#of.has(cluster)) this.#of.set(cluster, this.of(cluster));
    return this.#of.get(cluster);
  }
}
