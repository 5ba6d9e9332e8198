// The page of one object: its name, state and tabs.

import { path, where } from "./api.js";
import { Actions } from "./actions.js";
import { el, foreign, update } from "./dom.js";
import { eventsTab } from "./events.js";
import { kindOf, link } from "./kinds.js";
import { logsTab } from "./logs.js";
import { statesNow } from "./network.js";
import { mark, why } from "./components.js";
import { WITH_STATE } from "./records.js";
import { summaryTab } from "./summary.js";
import { stateNow, worstStates } from "./problems.js";
import { terminalTab } from "./terminal.js";
import { t } from "./i18n.js";
import { yamlTab } from "./yaml.js";

const TABS = { summary: summaryTab, logs: logsTab, terminal: terminalTab, events: eventsTab, yaml: yamlTab };
const RUNS = new Set(["deployments", "statefulsets", "daemonsets", "replicasets", "jobs"]);

/** Return the record for the status indicator, or null for kinds without a state. */
function recordOf(app, kind, object) {
  if (kind.name === "services") return { state: statesNow(app.live)(object.metadata.namespace, object.metadata.name) };
  return WITH_STATE.get(kind.name)?.(object) ?? null;
}

export function objectPage(app, root, [plural, namespace, name, wanted = "summary"]) {
  const kind = kindOf(plural);
  const api = app.api.again();
  const hasLogs = kind.name === "pods" || RUNS.has(kind.name);
  const tabs = Object.keys(TABS).filter((tabName) => (tabName !== "logs" || hasLogs) && (tabName !== "terminal" || kind.name === "pods"));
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
  const actions = new Actions(app, target, () => draw());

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
    const record = object && recordOf(app, kind, object);
    const ofPods = RUNS.has(kind.name) && worstStates([...app.live.store("pods").all.values()]).get(`${kind.kind}/${namespace}/${name}`);
    const shown = ofPods || (record && stateNow(record));
    const isGone = !object && state !== "loading";
    const missing = state === "forbidden" ? t("object.forbidden") : state === "waiting" ? detail : t("object.gone");
    update(head,
      el("p", { class: "crumbs" }, foreign(object?.kind ?? kind.kind, 63), target.namespace ? [" · ", foreign(target.namespace, 63)] : null),
      el("div", { class: "title" }, el("h1", {}, foreign(name, 253)), shown ? mark(shown) : null, el("div", { class: "buttons" }, actions.buttons(object))),
      shown?.cause ? el("p", { class: "cause", "data-tone": shown.tone }, why(shown.cause)) : null,
      isGone ? el("p", { class: "cause" }, missing) : null,
      el("div", { class: "tabs", role: "tablist" }, tabs.map((tabName) => el("a", {
        id: `tab-${tabName}`, role: "tab", "aria-selected": String(tabName === chosen), href: link(kind, namespace, name, tabName === "summary" ? "" : tabName),
      }, t(`tab.${tabName}`)))));
    tab.draw?.(object);
  }

  follow();
  return {
    title: name,
    draw,
    close: () => {
      tab.close?.();
      actions.close();
      api.close();
    },
  };
}
