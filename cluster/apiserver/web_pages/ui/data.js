// The data of a ConfigMap or Secret. A Secret's values are hidden until the user reveals them.

import { el, foreign } from "./dom.js";
import { action, say, section } from "./components.js";
import { bytes } from "./quantities.js";
import { t } from "./i18n.js";

const LONGEST = 20_000;

export class Data {
  #revealed = new Set();

  constructor(isSecret, redraw) {
    this.isSecret = isSecret;
    this.redraw = redraw;
  }

  show(object) {
    const entries = [...Object.entries(object.data ?? {}), ...Object.entries(object.binaryData ?? {})];
    return section(t("data.title"), object.type ? el("p", { class: "hint" }, foreign(object.type)) : null,
      entries.length ? el("ul", { class: "data" }, entries.map(([key, value]) => this.#entry(key, value, object))) : el("p", { class: "nothing" }, t("data.none")));
  }

  #entry(key, value, object) {
    const isEncoded = this.isSecret || Object.hasOwn(object.binaryData ?? {}, key);
    return isEncoded ? this.entry(key, decoded(value), atob(value).length) : this.entry(key, value);
  }

  /** Render one entry. `text` is null for binary data, for which `size` in bytes is shown instead. */
  entry(key, text, size = 0) {
    const isShown = !this.isSecret || this.#revealed.has(key);
    const toggle = () => {
      if (!this.#revealed.delete(key)) this.#revealed.add(key);
      this.redraw();
    };
    return el("li", { "data-key": key },
      el("div", { class: "data-head" }, el("h3", {}, foreign(key, 253)),
        this.isSecret ? action(t(isShown ? "data.hide" : "data.reveal"), toggle) : null,
        text !== null ? action(t("data.copy"), () => copy(text)) : null),
      isShown ? el("pre", { class: "value", tabindex: "0" }, text === null ? t("data.binary", { size: bytes(size) }) : foreign(text, LONGEST))
        : el("p", { class: "value covered" }, t("data.covered", { size: bytes(size) })));
  }
}

/** Decode base64 as text. Return null for binary data. */
function decoded(value) {
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(Uint8Array.from(atob(value), (character) => character.charCodeAt(0)));
  } catch {
    return null;
  }
}

export async function copy(text) {
  try {
    await navigator.clipboard.writeText(text);
    say(t("data.copied"), "good");
  } catch (error) {
    say(t("data.notCopied", { why: error.message }), "bad");
  }
}
