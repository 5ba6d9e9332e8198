// A workload's revision history and rollback.

import { called } from "./actions.js";
import { revisions, rollBack } from "./operations.js";
import { el, foreign } from "./dom.js";
import { kindOf } from "./kinds.js";
import { action, ask, say, section } from "./components.js";
import { stamp, t } from "./i18n.js";

const SHOWN = 10;
export const REVISED = new Set(["deployments", "statefulsets", "daemonsets"]);

export class Revisions {
  #revisions = [];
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
    if (this.#revisions.length < 2) return null;
    return section(t("revisions.title"), el("ol", { class: "revisions" }, this.#revisions.slice(0, SHOWN).map((revision) => el("li", { "data-key": revision.number },
      el("span", { class: "number" }, t("revisions.number", { n: revision.number })), el("span", {}, foreign(revision.cause || revision.images.join(", "), 400)), stamp(revision.created),
      revision.isCurrent ? el("span", { class: "hint" }, t("revisions.current")) : this.may ? action(t("revisions.back"), () => this.#back(revision)) : null))));
  }

  async #read(object) {
    const { api, kind, namespace, name } = this.target;
    const { mayRead, mayChange } = await this.app.rights.all({
      mayRead: ["list", kindOf(kind.name === "deployments" ? "replicasets" : "controllerrevisions"), { namespace }],
      mayChange: ["patch", kind, { namespace, name }],
    });
    this.may = mayChange;
    if (!mayRead) return;
    this.#revisions = await revisions(api, object, this.target);
    this.redraw();
  }

  async #back(revision) {
    const { api, name } = this.target;
    if (!(await ask(t("revisions.ask", { name: called(this.target), n: revision.number }), { text: revision.images.join(", "), doIt: t("revisions.back") }))) return;
    try {
      await rollBack(api, this.target, revision);
      say(t("revisions.done", { name, n: revision.number }), "good");
    } catch (error) {
      if (error.code === undefined) throw error;
      say(error.message, "bad");
    }
  }
}
