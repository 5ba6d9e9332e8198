// Renders the problems of a ProblemList.

import { el, foreign } from "./dom.js";
import english from "./problem_words.js";
import { filled } from "./templates.js";

const OPEN = 5; // more dependants are collapsed

const named = ({ kind, namespace, name }) => [kind, [namespace, name].filter(Boolean).join("/")].join(" ").trim();

/** Return a cause or a reason as words: `OOMKilled` becomes `OOM killed`. */
export function spelled(camelCase) {
  return camelCase.replace(/(?<=[a-z0-9])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])/g, " ").replace(/ [A-Z](?=[a-z])/g, (start) => start.toLowerCase());
}

export class ProblemView {
  /**
   * `link(reference, text)` returns the text as a link to `{kind, namespace, name}`, or unchanged. `stamp(time)` renders a time.
   * `extras(problem)` and `copier(command)` return more controls, and `t(key, given)` translates a message of problem_words.js.
   */
  constructor({ link, stamp, extras = () => null, copier = () => null, t = (key, given) => filled(english[key], given) }) {
    Object.assign(this, { link, stamp, extras, copier, t });
  }

  /** Return a verdict or a doubt as text. */
  say({ key, given }) {
    return this.t(key, given);
  }

  doubts(doubts) {
    return doubts.length ? el("ul", { class: "doubts", "data-key": "doubts" }, doubts.map((doubt) => el("li", {}, foreign(this.say(doubt))))) : null;
  }

  /** Render `[{problem, dependants}]`, or null if there are none. */
  groups(groups) {
    return groups.length ? el("ol", { class: "problem-list", "data-key": "problems" }, groups.map(({ problem, dependants = [] }) => this.#item(problem, [
      problem.remedy ? el("p", { class: "remedy" }, foreign(problem.remedy)) : null,
      problem.command ? el("p", { class: "command" }, el("code", {}, foreign(problem.command)), this.copier(problem.command)) : null,
      problem.causedBy && named(problem.causedBy) !== named(problem.about ?? {}) ? el("p", { class: "hint" }, this.link(problem.causedBy, foreign(this.t("problems.causedBy", { object: named(problem.causedBy) })))) : null,
      dependants.length ? el("details", { open: dependants.length <= OPEN }, el("summary", {}, this.t("problems.dependants", { n: dependants.length })),
        el("ol", {}, dependants.map((dependant) => this.#item(dependant)))) : null,
    ]))) : null;
  }

  #item(problem, details = []) {
    const { about, acknowledged, reason, cause = "" } = problem;
    const name = foreign(about ? about.name || about.kind : problem.subject || spelled(reason), 253);
    const place = [about?.name && about.kind, about?.kind !== "Namespace" && about?.namespace, spelled(cause || reason)].filter(Boolean).join(" · ");
    return el("li", { "data-key": problem.key, "data-tone": problem.tone, "data-reason": reason, "data-cause": cause, "data-about": about && named(about) },
      el("p", { class: "problem-head" }, el("strong", {}, about ? this.link(about, name) : name), el("span", { class: "hint" }, foreign(place)),
        el("span", { class: "problem-side" }, this.extras(problem), this.stamp(problem.since),
          el("span", { class: "pill" }, acknowledged ? this.t("problems.acknowledged", { day: acknowledged }) : this.t(`problems.${problem.severity}`)))),
      el("p", { class: "problem-message" }, foreign(problem.message)), details);
  }
}
