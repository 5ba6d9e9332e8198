// A workload's revision history and rollback.

import { revisions, rollBack } from "./operations.js";
import { el, foreign } from "./dom.js";
import { kindOf } from "./kinds.js";
import { action, ask, say, section } from "./components.js";
import { stamp, t } from "./i18n.js";

const SHOWN = 10;
export const REVISED = new Set(["deployments", "statefulsets", "daemonsets"]);

export class Revisions {
  #found = [];
  #of = 0;

  constructor(app, target, redraw) {
    this.app = app;
    this.target = target;
    this.redraw = redraw;
  }

  /** Render the revisions, reloading them when the workload changes. */
  show(object) {
    if (this.#of !== object.metadata.generation) {
      this.#of = object.metadata.generation;
      this.#read(object);
    }
    if (this.#found.length < 2) return null;
    return section(t("revisions.title"), el("ol", { class: "revisions" }, this.#found.slice(0, SHOWN).map((one) => el("li", { "data-key": one.number },
      el("span", { class: "number" }, t("revisions.number", { n: one.number })), el("span", {}, foreign(one.cause || one.images.join(", "), 400)), stamp(one.created),
      one.isCurrent ? el("span", { class: "hint" }, t("revisions.current")) : this.may ? action(t("revisions.back"), () => this.#back(one)) : null))));
  }

  async #read(object) {
    const { api, kind, namespace, name } = this.target;
    const { mayRead, mayChange } = await this.app.rights.all({
      mayRead: ["list", kindOf(kind.name === "deployments" ? "replicasets" : "controllerrevisions"), { namespace }],
      mayChange: ["patch", kind, { namespace, name }],
    });
    this.may = mayChange;
    if (!mayRead) return;
    this.#found = await revisions(api, object, this.target);
    this.redraw();
  }

  async #back(one) {
    const { api, name } = this.target;
    if (!(await ask(t("revisions.ask", { name, n: one.number }), { text: one.images.join(", "), doIt: t("revisions.back") }))) return;
    try {
      await rollBack(api, this.target, one);
      say(t("revisions.done", { name, n: one.number }), "good");
    } catch (error) {
      if (error.code === undefined) throw error;
      say(error.message, "bad");
    }
  }
}
