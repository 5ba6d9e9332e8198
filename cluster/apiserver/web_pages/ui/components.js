// UI components shared by several pages.

import { el, foreign } from "./dom.js";
import { percent, stamp, t } from "./i18n.js";

/** Render a state as a dot and a label, so that colour is never the only indicator. */
export function mark({ tone, word, given, text, problem }) {
  return el("span", { class: "state", "data-tone": tone, title: problem?.message }, text ? foreign(text, 100) : t(`state.${word}`, given));
}

/** Render usage as a progress bar. */
export function meter(used, all, label) {
  const share = all > 0 ? Math.min(1, used / all) : 0;
  const inner = el("span", { class: "meter-used" });
  inner.style.inlineSize = `${(share * 100).toFixed(1)}%`;
  return el("span", { class: "meter", role: "img", "aria-label": label, "data-tone": share > 0.9 ? "bad" : share > 0.75 ? "warn" : "" }, inner);
}

/** Render a progress bar with a title and a caption. The bar is omitted if `share` is null (unknown total). */
export function gauge(title, words, share) {
  return el("div", { class: "gauge" }, el("span", { class: "name" }, title), share === null ? null : [el("span", { class: "total" }, percent(share)), meter(share, 1, words)], el("span", { class: "amount" }, words));
}

/** Render an object's conditions, or null if it has none. A custom resource's conditions can have any shape. */
export function conditions(object) {
  const entries = Array.isArray(object.status?.conditions) ? object.status.conditions.filter((condition) => condition?.type) : [];
  return entries.length ? section(t("node.conditions"), el("ul", { class: "who" }, entries.map((condition) => el("li", {},
    el("span", { class: "main" }, foreign(condition.type), " ", el("span", { class: "hint" }, foreign(condition.status))),
    el("span", { class: "hint" }, foreign(condition.message || condition.reason), (condition.message || condition.reason) && condition.lastTransitionTime ? " · " : "", stamp(condition.lastTransitionTime)))))) : null;
}

/** Render name and value pairs, skipping empty values. */
export function facts(rows) {
  return el("dl", { class: "facts" }, rows.filter(([, value]) => value !== "" && value !== null && value !== undefined && !(Array.isArray(value) && !value.length))
    .map(([name, value]) => [el("dt", {}, name), el("dd", {}, typeof value === "string" ? foreign(value) : value)]));
}

export function section(title, ...children) {
  return el("section", {}, el("h2", {}, title), ...children);
}

export function action(label, onclick, { primary = false, danger = false, small = false, disabled = false } = {}) {
  return el("button", { type: "button", class: [primary && "primary", danger && "danger", small && "small"].filter(Boolean).join(" ") || null, onclick, disabled }, label);
}

/** Download a string as a file. */
export function download(name, text) {
  const url = URL.createObjectURL(new Blob([text], { type: "text/plain;charset=utf-8" }));
  const anchor = el("a", { href: url, download: name });
  anchor.click();
  setTimeout(() => URL.revokeObjectURL(url), 10_000);
}

/** Show a brief notification, which screen readers also announce. */
export function say(text, tone = "quiet") {
  const spoken = document.getElementById("spoken");
  spoken.dataset.tone = tone;
  spoken.textContent = text;
  clearTimeout(say.timer);
  say.timer = setTimeout(() => { spoken.textContent = ""; }, tone === "bad" ? 12_000 : 5000);
}

/** Show a confirmation dialog. Resolves to the form's values, or to null if cancelled. `fields`: named form elements. */
export function ask(title, { text = null, fields = [], doIt, danger = false }) {
  return new Promise((resolve) => {
    const cancel = el("button", { type: "button", onclick: () => dialog.close() }, t("cancel"));
    const form = el("form", { method: "dialog", onsubmit: (event) => {
      event.preventDefault();
      const values = Object.fromEntries(new FormData(form));
      dialog.onclose = null;
      dialog.close(); // restores the keyboard focus
      dialog.remove();
      resolve(values);
    } },
    el("h2", {}, title), text ? el("p", {}, text) : null, fields,
    el("div", { class: "buttons" }, cancel, el("button", { type: "submit", class: danger ? "danger" : "primary" }, doIt)));
    const dialog = el("dialog", { "aria-label": typeof title === "string" ? title : doIt }, form);
    dialog.onclose = () => {
      dialog.remove();
      resolve(null);
    };
    document.body.append(dialog);
    dialog.showModal();
    const first = form.querySelector("input");
    (first ?? cancel).focus();
    first?.select(); // typing replaces the current value
  });
}
