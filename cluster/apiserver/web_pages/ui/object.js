// The page of one object: its name, state and tabs.

import { path, where } from "./api.js";
import { Actions } from "./actions.js";
import { el, foreign, update } from "./dom.js";
import { eventsTab } from "./events.js";
import { RUNS, byKind, kindOf, link } from "./kinds.js";
import { logsTab } from "./logs.js";
import { statesNow } from "./network.js";
import { mark } from "./components.js";
import { WITH_STATE } from "./records.js";
import { summaryTab } from "./summary.js";
import { judged, problemsOf } from "./states.js";
import { terminalTab } from "./terminal.js";
import { t } from "./i18n.js";
import { yamlTab } from "./yaml.js";

const TABS = { summary: summaryTab, logs: logsTab, terminal: terminalTab, events: eventsTab, yaml: yamlTab };

/** Return an object's `problems`, and the state to be `shown`, which is null if it has neither a state nor a problem. */
function statusOf(live, kind, object) {
  const { namespace = "", name } = object.metadata;
  const record = WITH_STATE.get(kind.name)?.(object);
  const isNamesake = kind.custom && byKind(object.kind);
  const problems = record ? problemsOf(live, record) : isNamesake ? [] : live.problems.about({ kind: object.kind ?? kind.kind, namespace, name });
  const state = record?.state ?? (kind.name === "services" ? statesNow(live)(namespace, name) : {});
  const shown = judged(live, { namespace, state }, problems);
  return { problems, shown: shown.tone ? shown : null };
}

export function objectPage(app, root, [plural, namespace, name, wanted = "summary"]) {
  const kind = kindOf(plural);
  const api = app.api.again();
  const tabs = Object.keys(TABS).filter((tabName) => (tabName !== "logs" || RUNS.has(kind.name)) && (tabName !== "terminal" || kind.name === "pods"));
  const chosen = tabs.includes(wanted) ? wanted : "summary";
  const target = { kind, namespace: kind.namespaced ? namespace : "", name, api };
  let object = null;
  let state = "loading";
  let detail = "";

  const head = el("header", { class: "object" });
  const body = el("div", { class: `tab of-${chosen}`, role: "tabpanel", tabindex: "0", "aria-labelledby": `tab-${chosen}` });
  root.classList.add("whole");
  root.append(head, body);
  const tab = TABS[chosen](app, body, target);
  const actions = new Actions(app, target);

  const changed = (latest) => {
    object = latest;
    draw();
  };
  const told = (word, text = "") => {
    [state, detail] = [word, text];
    draw();
  };

  async function follow() {
    const { mayFollow, mayRead } = await app.rights.all({ mayFollow: ["list", kind, target], mayRead: ["get", kind, target] });
    if (!mayFollow) {
      told(mayRead ? "live" : "forbidden");
      if (mayRead) changed(await api.request(path(kind, target.namespace, name)));
      return;
    }
    await api.follow(path(kind, target.namespace), {
      begin: () => {},
      items: ([latest]) => changed(latest ?? null),
      end: () => {},
      change: (type, latest) => changed(type === "DELETED" ? null : latest),
      state: told,
    }, where("metadata.name", name));
  }

  function draw() {
    const { problems = [], shown = null } = object ? statusOf(app.live, kind, object) : {};
    const isGone = !object && state !== "loading";
    const missing = state === "forbidden" ? t("object.forbidden") : state === "waiting" ? detail : t("object.gone");
    update(head,
      el("p", { class: "crumbs" }, foreign(object?.kind ?? kind.kind, 63), target.namespace ? [" · ", foreign(target.namespace, 63)] : null),
      el("div", { class: "title" }, el("h1", {}, foreign(name, 253)), shown ? mark(shown) : null, el("div", { class: "buttons" }, actions.buttons(object))),
      shown?.problem && chosen !== "summary" ? el("p", { class: "cause" }, foreign(shown.problem.message)) : null,
      isGone ? el("p", { class: "cause" }, missing) : null,
      el("div", { class: "tabs", role: "tablist" }, tabs.map((tabName) => el("a", {
        id: `tab-${tabName}`, role: "tab", "aria-selected": String(tabName === chosen), href: link(kind, namespace, name, tabName === "summary" ? "" : tabName),
      }, t(`tab.${tabName}`)))));
    tab.draw?.(object, problems);
  }

  follow();
  return {
    title: name,
    draw,
    close: () => {
      tab.close?.();
      api.close();
    },
  };
}
