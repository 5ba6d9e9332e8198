// The layout shared by list pages: a heading with a count, a table, and a placeholder for an empty table.

import { el, update } from "./dom.js";
import { number, t } from "./i18n.js";

export class Listing {
  #top = el("div", { class: "heading" });
  #place = el("div", { class: "fills" });

  /** `what`: the name of the resource, for the permission error. */
  constructor(app, root, what) {
    this.app = app;
    this.what = what;
    root.classList.add("whole");
    root.append(this.#top, this.#place);
  }

  /** Show the records in `all` that match the search. `store` indicates whether the list is complete. */
  show(heading, table, all, store) {
    const matching = all.filter((record) => this.app.matches(record));
    update(this.#top, heading, counted(matching, all, store));
    if (matching.length) {
      if (table.root.parentNode !== this.#place) this.#place.replaceChildren(table.root);
      table.show(matching);
    } else {
      update(this.#place, placeholder(store, this.what, { filtered: all.length > 0 }));
    }
  }
}

/** Return the shown and total counts. Nothing is shown before the first results, when 0 would be misleading. */
function counted(matching, all, store) {
  if ((!store.whole || store.state === "forbidden") && !all.length) return null;
  return el("p", { class: "count", role: "status" }, matching.length === all.length ? number(all.length) : t("count.of", { n: number(matching.length), all: number(all.length) }));
}

/** Return the placeholder for an empty list: loading, forbidden or no results. */
export function placeholder(store, what, { filtered = false } = {}) {
  if (store.state === "forbidden") return el("p", { class: "nothing" }, t("list.forbidden", { what }));
  if (store.state === "refused") return el("p", { class: "nothing", role: "status" }, el("bdi", {}, store.detail));
  if (!store.whole) return el("p", { class: "nothing", role: "status" }, store.state === "waiting" ? t("list.waiting") : t("list.loading"));
  return el("p", { class: "nothing" }, filtered ? t("list.noneFound") : t("list.none"));
}
