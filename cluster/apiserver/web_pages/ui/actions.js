// The action buttons next to an object's name, limited to those the user is allowed to use.

import { path } from "./api.js";
import { cordon, drain, movable, remove, restart, runNow, scale, suspend } from "./operations.js";
import { el, foreign } from "./dom.js";
import { kindOf, link } from "./kinds.js";
import { action, ask, say } from "./components.js";
import { controllerOf } from "./records.js";
import { t } from "./i18n.js";

const RESTARTED = new Set(["deployments", "statefulsets", "daemonsets"]);
const SCALED = new Set(["deployments", "statefulsets", "replicasets"]);

export class Actions {
  #may = null;

  constructor(app, target, redraw) {
    this.app = app;
    this.target = target;
    this.redraw = redraw;
    this.draining = null;
    this.left = "";
    this.#ask();
  }

  close() {
    this.draining?.abort();
  }

  async #ask() {
    const { kind, namespace, name } = this.target;
    const where = { namespace, name };
    const asked = { remove: ["delete", kind, where], change: ["patch", kind, where] };
    if (SCALED.has(kind.name)) asked.scale = ["patch", kind, { ...where, subresource: "scale" }];
    if (kind.name === "cronjobs") asked.run = ["create", kindOf("jobs"), { namespace }];
    if (kind.name === "nodes") asked.evict = ["create", kindOf("pods"), { subresource: "eviction" }];
    this.#may = await this.app.rights.all(asked);
    this.redraw();
  }

  /** Run an action and show the outcome: `done`, or the message that `work` returns. */
  async #do(work, done) {
    try {
      const said = await work();
      say(done ?? said, "good");
    } catch (error) {
      if (error.code === undefined) throw error;
      say(error.message, "bad");
    }
  }

  buttons(object) {
    if (!object || !this.#may) return [];
    const { kind } = this.target;
    const may = this.#may;
    const isHeld = object.spec?.suspend === true;
    return [
      may.change && RESTARTED.has(kind.name) ? action(t("do.restart"), () => this.#restart()) : null,
      may.scale && SCALED.has(kind.name) ? action(t("do.scale"), () => this.#scale(object)) : null,
      may.run && kind.name === "cronjobs" ? action(t("do.run"), () => this.#run(object)) : null,
      may.change && kind.name === "cronjobs" ? action(t(isHeld ? "do.resume" : "do.suspend"), () => this.#do(() => suspend(this.target.api, this.target, !isHeld), t("did.changed"))) : null,
      kind.name === "nodes" ? this.#ofNode(object, may) : null,
      may.remove && kind.name !== "nodes" ? action(t("do.delete"), () => this.#remove(object), { danger: true }) : null,
    ].flat().filter(Boolean);
  }

  async #restart() {
    const { api, name } = this.target;
    if (await ask(t("ask.restart", { name }), { text: t("ask.restartText"), doIt: t("do.restart") })) await this.#do(() => restart(api, this.target), t("did.restart", { name }));
  }

  async #scale(object) {
    const { api, name, namespace, kind } = this.target;
    const current = object.spec.replicas ?? 1;
    const field = el("input", { name: "replicas", type: "number", min: "0", max: "10000", required: true, value: current, "aria-label": t("column.replicas") });
    const scaler = await this.#scaler(namespace, kind.kind, name);
    const values = await ask(t("ask.scale", { name }), { text: scaler ? t("ask.scaled", { name: scaler }) : null, fields: [field], doIt: t("do.scale") });
    if (values) await this.#do(() => scale(api, this.target, Number(values.replicas)), t("did.scale", { name, n: values.replicas }));
  }

  /** Return the autoscaler that would override a manual replica count. */
  async #scaler(namespace, kind, name) {
    const scalers = kindOf("horizontalpodautoscalers");
    if (!(await this.app.rights.may("list", scalers, { namespace }))) return "";
    const autoscalers = await this.target.api.items(path(scalers, namespace));
    return autoscalers.find((autoscaler) => autoscaler.spec.scaleTargetRef.kind === kind && autoscaler.spec.scaleTargetRef.name === name)?.metadata.name ?? "";
  }

  async #run(object) {
    await this.#do(async () => {
      const made = await runNow(this.target.api, object);
      location.hash = link(kindOf("jobs"), object.metadata.namespace, made);
    }, t("did.run"));
  }

  async #remove(object) {
    const { api, kind, name, namespace } = this.target;
    const isPod = kind.name === "pods";
    const force = isPod && object.metadata.deletionTimestamp
      ? el("label", { class: "toggle" }, el("input", { type: "checkbox", name: "force" }), t("ask.force")) : null;
    const values = await ask(t("ask.delete", { kind: object.kind ?? kind.kind, name }), { text: t(isPod ? "ask.deletePod" : "ask.deleteText", { namespace }), fields: [force], doIt: t("do.delete"), danger: true });
    if (values) await this.#do(() => remove(api, this.target, { force: Boolean(values.force) }), t("did.delete", { name }));
  }

  #ofNode(node, may) {
    const { api, name } = this.target;
    const isOut = Boolean(node.spec.unschedulable);
    if (this.draining) return [el("span", { class: "hint", role: "status" }, foreign(this.left, 300)), action(t("do.stop"), () => this.draining.abort())];
    return [
      may.change ? action(t(isOut ? "do.uncordon" : "do.cordon"), () => this.#do(() => cordon(api, name, !isOut), t(isOut ? "did.uncordon" : "did.cordon", { name }))) : null,
      may.change && may.evict ? action(t("do.drain"), () => this.#drain()) : null,
    ];
  }

  async #drain() {
    const { api, name } = this.target;
    const alone = (await movable(api, name)).filter((pod) => !controllerOf(pod)).map((pod) => pod.metadata);
    const lost = alone.length ? el("p", { class: "warning" }, t("ask.drainLoses", { n: alone.length }), foreign(alone.map((pod) => `${pod.namespace}/${pod.name}`).join(", "), 600)) : null;
    if (!(await ask(t("ask.drain", { name }), { text: t("ask.drainText"), fields: [lost], doIt: t("do.drain"), danger: Boolean(lost) }))) return;
    this.draining = new AbortController();
    const { signal } = this.draining;
    const tell = (left, waiting) => {
      this.left = waiting || t("drain.left", { n: left });
      this.redraw();
    };
    tell(0, "…");
    await this.#do(async () => {
      await drain(api, name, tell, signal);
      return t(signal.aborted ? "drain.stopped" : "drain.done", { name });
    });
    this.draining = null;
    this.redraw();
  }
}
