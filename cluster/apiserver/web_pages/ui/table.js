// A virtualized table that renders only the visible rows. Arrow keys move, Enter opens a row, and a heading sorts. The table's
// state is restored when the user navigates back.

import { el, fill, foreign, update } from "./dom.js";
import { mark } from "./components.js";
import { stamp, t } from "./i18n.js";

const MARGIN = 8; // rows rendered above and below the visible ones
const ORDER = { bad: 0, warn: 1, quiet: 2, good: 3 };
const collator = new Intl.Collator("en", { numeric: true });

export class Table {
  #items = [];
  #active = "";
  #sorted = { by: "", down: false };
  #left = null; // the state when the user navigated away
  #drawn = ""; // the visible range at the last render

  /**
   * `columns`: `{key, label, cell(item), value(item), wide, end, minor, spare}`. `value` is the sort key, `wide` the relative
   * width, and `end` right-aligns numbers. A `minor` column is hidden on phones, and a `spare` one also on tablets.
   * `href(item)`: a row's link.
   */
  constructor(label, columns, href, sorted = {}) {
    this.columns = columns;
    this.href = href;
    const left = history.state?.table;
    this.#left = left?.label === label ? left : null;
    this.#sorted = { by: "", down: false, ...sorted, ...this.#left?.sorted };
    this.#active = this.#left?.active ?? "";
    this.label = label;
    this.head = el("div", { class: "grid-head", role: "row" });
    this.body = el("div", { class: "grid-body", role: "rowgroup" });
    this.root = el("div", { class: "grid", role: "grid", tabindex: "0", "aria-label": label, onkeydown: (event) => this.#move(event) },
      el("div", { class: "grid-top", role: "rowgroup" }, this.head), this.body);
    this.root.addEventListener("scroll", () => this.#follow(), { passive: true });
    this.body.addEventListener("click", (event) => this.#leave(event.target.closest(".grid-row")?.dataset.key ?? ""));
    this.root.style.setProperty("--columns", columns.map((column) => column.wide ?? "minmax(0, 1fr)").join(" "));
    this.root.style.setProperty("--some-columns", columns.filter((column) => !column.spare).map((column) => column.wide ?? "minmax(0, 1fr)").join(" "));
    this.root.style.setProperty("--few-columns", columns.filter((column) => !column.minor).map((column) => column.narrow ?? column.wide ?? "minmax(0, 1fr)").join(" "));
    this.seen = new ResizeObserver(() => this.#follow());
    this.seen.observe(this.root);
  }

  show(items) {
    const { by, down } = this.#sorted;
    const column = this.columns.find((candidate) => candidate.key === by);
    if (column) {
      const value = column.value;
      const compare = (a, b) => (typeof a === "number" ? a - b : collator.compare(a, b));
      items = items.map((item) => [value(item), item]).sort(([a], [b]) => compare(a, b) * (down ? -1 : 1)).map(([, item]) => item);
    }
    this.#items = items;
    this.root.setAttribute("aria-rowcount", items.length + 1);
    this.#drawHead();
    this.#draw();
    if (this.#left && items.length * this.#height >= this.#left.top) {
      this.root.scrollTop = this.#left.top;
      this.#left = null;
    }
  }

  #leave(active) {
    const { label } = this;
    history.replaceState({ table: { label, active, sorted: this.#sorted, top: this.root.scrollTop } }, "");
  }

  top() {
    this.root.scrollTop = 0;
  }

  #drawHead() {
    const { by, down } = this.#sorted;
    update(this.head, this.columns.map((column) => el("span", { role: "columnheader", class: classes(column), "aria-sort": column.key === by ? (down ? "descending" : "ascending") : "none" },
      column.value ? el("button", { type: "button", onclick: () => this.#sort(column.key) }, column.label, column.key === by ? el("span", { "aria-hidden": "true" }, down ? " ↓" : " ↑") : null) : column.label)));
  }

  #sort(key) {
    this.#sorted = { by: key, down: this.#sorted.by === key && !this.#sorted.down };
    this.show(this.#items);
    this.top();
  }

  get #height() {
    return Number.parseFloat(getComputedStyle(this.root).getPropertyValue("--row")) || 40;
  }

  /** The first rendered row, the row after the last, and the row height. */
  get #inSight() {
    const height = this.#height;
    const first = Math.max(0, Math.floor(this.root.scrollTop / height) - MARGIN);
    const last = Math.min(this.#items.length, Math.ceil((this.root.scrollTop + this.root.clientHeight) / height) + MARGIN);
    return [first, last, height];
  }

  #follow() {
    if (String(this.#inSight) !== this.#drawn) this.#draw();
  }

  #draw() {
    this.body.style.blockSize = `${this.#items.length * this.#height}px`;
    const [first, last, height] = this.#inSight;
    this.#drawn = String([first, last, height]);
    const rows = [];
    for (let at = first; at < last; at += 1) {
      const item = this.#items[at];
      const row = el("div", {
        class: item.key === this.#active ? "grid-row active" : "grid-row", role: "row", id: `row ${item.key}`.replace(/\s/g, "_"), "data-key": item.key, "aria-rowindex": at + 2,
      }, this.columns.map((column, place) => el("span", { role: "gridcell", class: classes(column) },
        place ? column.cell(item) : el("a", { class: "covers", href: this.href(item), tabindex: "-1", draggable: "false" }, column.cell(item)))));
      row.style.transform = `translateY(${at * height}px)`;
      rows.push(row);
    }
    if (rows.length) update(this.body, rows);
    else fill(this.body);
    const isSeen = this.#items.slice(first, last).some((item) => item.key === this.#active);
    if (isSeen) this.root.setAttribute("aria-activedescendant", `row ${this.#active}`.replace(/\s/g, "_"));
    else this.root.removeAttribute("aria-activedescendant");
  }

  #move(event) {
    if (event.target !== this.root) return; // headings handle their own keys
    const height = this.#height;
    const page = Math.max(1, Math.floor(this.root.clientHeight / height) - 2);
    const last = this.#items.length - 1;
    const steps = { ArrowDown: 1, ArrowUp: -1, PageDown: page, PageUp: -page, Home: -last - 1, End: last + 1 };
    const at = this.#items.findIndex((item) => item.key === this.#active);
    if (event.key === "Enter" && at >= 0) {
      this.#leave(this.#active);
      location.hash = this.href(this.#items[at]);
    } else if (event.key in steps && last >= 0) {
      const next = Math.max(0, Math.min(last, at + steps[event.key]));
      this.#active = this.#items[next].key;
      const top = next * height;
      const viewport = this.root.clientHeight - this.head.offsetHeight;
      if (top < this.root.scrollTop) this.root.scrollTop = top;
      else if (top + height > this.root.scrollTop + viewport) this.root.scrollTop = top + height - viewport;
      this.#draw();
    } else {
      return;
    }
    event.preventDefault();
  }
}

function classes(column) {
  return [column.end && "end", column.minor && "minor", column.spare && "spare"].filter(Boolean).join(" ");
}

// --- common columns ---

/** Return the name column. `below(item)` is shown under the name on phones, in place of the hidden columns. */
export function nameColumn(below) {
  return { key: "name", label: t("column.name"), wide: "minmax(0, 3fr)", value: (record) => record.name, cell: (record) => [el("span", { class: "main" }, foreign(record.name, 253)), el("span", { class: "sub" }, foreign(below(record), 400))] };
}

export function namespaceColumn() {
  return { key: "namespace", label: t("scope.label"), minor: true, wide: "minmax(96px, 1.2fr)", value: (record) => record.namespace, cell: (record) => foreign(record.namespace, 63) };
}

/** Return the state column, which sorts the worst first and fits the longest state label. */
export function stateColumn(stateOf) {
  return { key: "status", label: t("column.state"), wide: "196px", narrow: "auto", value: (record) => ORDER[stateOf(record).tone], cell: (record) => mark(stateOf(record)) };
}

export function ageColumn() {
  return { key: "age", label: t("column.age"), minor: true, wide: "72px", end: true, value: (record) => -Date.parse(record.created), cell: (record) => stamp(record.created, { plain: true }) };
}
