// The YAML tab: view an object, preview an edit, then apply it.

import { ApiError, YAML, path } from "./api.js";
import { around, difference, merged } from "./diff.js";
import { el, fill, foreign, update } from "./dom.js";
import { action, say } from "./components.js";
import { t } from "./i18n.js";

const APPLY = "application/apply-patch+yaml";
const MANAGER = "fieldManager=hanse-ui";
const STATUS = /^status:.*\n(?:(?:[ -].*)?\n)*/m;
const VERSION = /^ {2}resourceVersion: .*$/m;
const STRICT = "fieldValidation=Strict";
const TRIES = 4;

/** The edits that are not applied yet, by user and object. They are not stored, because they can have a Secret's values. */
export const drafts = new Map();

/** Remove managedFields from the YAML. */
export function readable(yaml) {
  return yaml.replace(/^(metadata:\n(?:(?: .*)?\n)*?) {2}managedFields:\n(?: {2}- .*\n| {4,}.*\n)*/m, "$1");
}

/** Highlight keys, except inside block scalars. */
function coloured(yaml) {
  let within = Infinity; // indentation of the current block scalar's key
  return yaml.split(/(?<=\n)/).flatMap((line) => {
    if (line.search(/\S|$/) > within || !line.trim()) return line;
    const [, before, key] = /^([ -]*)([^\s"'][^:]*|"[^"]*"):\s/.exec(line.slice(0, 400)) ?? [];
    within = /[:-] \|[-+\d]*\n$/.test(line) ? before?.length ?? line.indexOf("-") : Infinity;
    return key ? [before, el("span", { class: "key" }, key), line.slice(before.length + key.length)] : line;
  }).reduce((all, child) => { all.append(child); return all; }, new DocumentFragment());
}

/** Remove the fields that change with every write. */
const compared = (yaml) => readable(yaml).replace(/^ {2}(resourceVersion|generation): .*\n/gm, "");

const statusOf = (yaml) => STATUS.exec(yaml)?.[0] ?? "";

/** Return whether two versions differ in more than their status, which controllers update often. */
const differ = (one, other) => compared(one).replace(STATUS, "") !== compared(other).replace(STATUS, "");

/** Give an edit of `before` the resourceVersion of `now`, and its status unless that was edited. */
function rebased(edited, before, now) {
  const [version] = VERSION.exec(now);
  const text = VERSION.test(edited) ? edited.replace(VERSION, () => version) : edited.replace(/^metadata:\n(?= {2}\S)/m, (start) => `${start}${version}\n`);
  return statusOf(edited) === statusOf(before) ? `${text.replace(STATUS, "").replace(/\n?$/, "\n")}${statusOf(now)}` : text;
}

export function yamlTab(app, root, { kind, namespace, name, api }) {
  const where = path(kind, namespace, name);
  const draftKey = `${app.user} ${where}`;
  const bar = el("div", { class: "log-bar" });
  const findings = el("div", { class: "findings", "aria-live": "polite" });
  const text = el("pre", { class: "yaml", tabindex: "0" });
  const numbers = el("div", { class: "numbers", "aria-hidden": "true" });
  const area = el("textarea", { class: "yaml", "aria-label": "YAML", spellcheck: "false", autocomplete: "off", wrap: "off", oninput: edited });
  const editor = el("div", { class: "editor", hidden: true }, numbers, area);
  fill(root, bar, findings, text, editor);
  let shown = "";
  let before = "";
  let mayChange = false;
  let isEditing = false;
  let isCovered = kind.name === "secrets";
  let checked = null; // the text whose diff is shown

  async function read() {
    return readable(await api.yaml(where));
  }

  async function renew(version) {
    shown = version;
    if (isCovered) {
      text.textContent = t("yaml.covered");
      return;
    }
    try {
      text.replaceChildren(coloured(await read()));
    } catch (error) {
      if (error.code === undefined) throw error;
      text.textContent = error.code === 403 ? t("object.forbidden") : error.message;
    }
  }

  function count() {
    const lines = area.value.split("\n").length;
    area.rows = lines;
    if (numbers.childElementCount !== lines) fill(numbers, Array.from({ length: lines }, (_, at) => el("div", {}, String(at + 1))));
  }

  function reveal() {
    isCovered = false;
    renew(shown);
    drawBar();
    resume();
  }

  function edited() {
    if (area.value === before) drafts.delete(draftKey);
    else drafts.set(draftKey, { before, text: area.value });
    count();
    drawBar();
  }

  function enter(draft) {
    ({ before, text: area.value } = draft);
    isEditing = true;
    leaveOrEnter();
  }

  function resume() {
    if (!isCovered && drafts.has(draftKey)) enter(drafts.get(draftKey));
  }

  async function edit() {
    const latest = await read();
    enter({ before: latest, text: latest });
    area.focus();
    area.setSelectionRange(0, 0);
  }

  function leave() {
    drafts.delete(draftKey);
    isEditing = false;
    leaveOrEnter();
    bar.querySelector("button")?.focus();
  }

  function leaveOrEnter() {
    checked = null;
    editor.hidden = !isEditing;
    text.hidden = isEditing;
    fill(findings);
    count();
    drawBar();
  }

  function drawBar() {
    const isReady = checked === area.value;
    update(bar, isEditing
      ? [action(t("yaml.check"), check, { primary: !isReady, disabled: area.value === before }), action(t("yaml.apply"), apply, { primary: isReady, disabled: !isReady }), action(t("cancel"), leave)]
      : isCovered ? action(t("data.reveal"), reveal) : mayChange ? action(t("yaml.edit"), edit) : el("span", { class: "hint" }, t("yaml.readOnly")));
  }

  /** Call `send` with the edit. Return `{sent, base, after}`. Throws a conflict if another change would be undone. */
  async function put(wanted, send) {
    for (let tried = 1; ; tried += 1) {
      const base = await read();
      if (differ(before, base)) throw new ApiError(409, "the object has been modified");
      const sent = rebased(wanted, before, base);
      try {
        return { sent, base, after: await send(sent) };
      } catch (error) {
        if (error.code !== 409 || tried === TRIES) throw error;
      }
    }
  }

  /** Preview the edit with a dry run, and find conflicts with other field managers. */
  async function check() {
    const wanted = area.value;
    try {
      const { sent, base, after } = await put(wanted, (body) => api.yaml(`${where}?dryRun=All&${MANAGER}&${STRICT}`, { method: "PUT", body, type: YAML }));
      const others = await conflicts(sent.replace(VERSION, ""));
      const lines = difference(compared(base), compared(after));
      checked = wanted;
      fill(findings, others.length ? el("div", { class: "warning" }, el("p", {}, t("yaml.others")), el("ul", {}, others.map((other) => el("li", {}, foreign(other, 400))))) : null,
        lines.some((line) => line.sign !== " ") ? el("pre", { class: "diff", tabindex: "0" }, around(lines).map((line) => (line ? el("div", { "data-sign": line.sign }, `${line.sign} ${line.text}`) : el("div", { class: "gap" }, "⋯")))) : el("p", { class: "hint" }, t("yaml.same")));
    } catch (error) {
      await refused(error);
    }
    drawBar();
    root.scrollTop = 0;
  }

  async function conflicts(wanted) {
    try {
      await api.text(`${where}?dryRun=All&${MANAGER}`, { method: "PATCH", body: wanted, type: APPLY, accept: "application/json" });
      return [];
    } catch (error) {
      if (error.code !== 409 || !error.causes?.length) return []; // the dry run has already reported other errors
      return error.causes.map((cause) => `${cause.field} · ${/"([^"]+)"/.exec(cause.message)?.[1] ?? cause.message}`);
    }
  }

  async function apply() {
    try {
      await put(area.value, (body) => api.text(`${where}?${MANAGER}&${STRICT}`, { method: "PUT", body, type: YAML, accept: "application/json" }));
      leave();
      say(t("yaml.applied", { name }), "good");
    } catch (error) {
      await refused(error);
    }
  }

  async function refused(error) {
    if (error.code === undefined) throw error;
    if (error.code !== 409) {
      fill(findings, el("p", { class: "warning" }, foreign(error.message)));
      return;
    }
    const current = await api.request(where);
    const last = (current.metadata.managedFields ?? []).filter((entry) => entry.subresource !== "status").sort((a, b) => (a.time < b.time ? 1 : -1))[0];
    fill(findings, el("div", { class: "warning" }, el("p", {}, t("yaml.changed", { manager: last?.manager ?? "?" })), action(t("yaml.compare"), merge)));
  }

  /** Add the changes of others to the edit, and preview the result. */
  async function merge() {
    const latest = await read();
    const { text: both, hasConflicts } = merged(rebased(before, before, latest), rebased(area.value, before, latest), rebased(latest, latest, latest));
    [before, area.value] = [latest, both];
    edited();
    await check();
    if (hasConflicts) findings.prepend(el("p", { class: "warning" }, t("yaml.overwrites")));
  }

  resume();
  app.rights.may("update", kind, { namespace, name }).then((may) => {
    mayChange = may;
    drawBar();
  }, (error) => { if (error.code === undefined) throw error; });
  return { draw: (object) => { if (object && object.metadata.resourceVersion !== shown) renew(object.metadata.resourceVersion); } };
}
