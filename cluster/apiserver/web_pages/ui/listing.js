// What the pages that are one table have in common: a heading with a count, and words where there are no rows.

import { el, update } from "./dom.js";
import { number, t } from "./words.js";

export class Listing {
  #top = el("div", { class: "heading" });
  #place = el("div", { class: "fills" });

  /** `what`: the name of its rows, for who may not read them. */
  constructor(app, root, what) {
    this.app = app;
    this.what = what;
    root.classList.add("whole");
    root.append(this.#top, this.#place);
  }

  /** Those of `all` that somebody looks for. `store` tells whether they are all that there is. */
  show(heading, table, all, store) {
    const found = all.filter((one) => this.app.matches(one));
    update(this.#top, heading, counted(found, all, store));
    if (found.length) {
      if (table.root.parentNode !== this.#place) this.#place.replaceChildren(table.root);
      table.show(found);
    } else {
      update(this.#place, placeholder(store, this.what, { filtered: all.length > 0 }));
    }
  }
}

/** How many there are, and how many of them are shown. Nothing while the first are still to come: 0 would be wrong. */
function counted(found, all, store) {
  if ((!store.whole || store.state === "forbidden") && !all.length) return null;
  return el("p", { class: "count", role: "status" }, found.length === all.length ? number(all.length) : t("count.of", { n: number(found.length), all: number(all.length) }));
}

/** What stands where a list would be: that it comes, that it may not be read, or that there is nothing. */
export function placeholder(store, what, { filtered = false } = {}) {
  if (store.state === "forbidden") return el("p", { class: "nothing" }, t("list.forbidden", { what }));
  if (store.state === "refused") return el("p", { class: "nothing", role: "status" }, el("bdi", {}, store.detail));
  if (!store.whole) return el("p", { class: "nothing", role: "status" }, store.state === "waiting" ? t("list.waiting") : t("list.loading"));
  return el("p", { class: "nothing" }, filtered ? t("list.noneFound") : t("list.none"));
}
