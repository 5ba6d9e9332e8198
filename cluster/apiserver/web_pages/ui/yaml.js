// The YAML tab: view an object, preview an edit, then apply it.

import { path } from "./api.js";
import { around, difference } from "./diff.js";
import { el, fill, foreign, update } from "./dom.js";
import { action, say } from "./components.js";
import { t } from "./i18n.js";

const YAML = "application/yaml";
const APPLY = "application/apply-patch+yaml";
const MANAGER = "fieldManager=hanse-ui";
const STATUS = /^status:.*\n(?:(?:[ -].*)?\n)*/m;
const VERSION = /^ {2}resourceVersion: .*$/m;
const TRIES = 4;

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

/**
 * Rebase an edit of `before` onto `now` if only the status changed, which controllers update often. Return null if anything
 * else changed.
 */
function rebased(edited, before, now) {
  if (compared(before).replace(STATUS, "") !== compared(now).replace(STATUS, "")) return null;
  const text = edited.replace(VERSION, () => VERSION.exec(now)[0]);
  return statusOf(edited) === statusOf(before) ? `${text.replace(STATUS, "").replace(/\n?$/, "\n")}${statusOf(now)}` : text;
}

export function yamlTab(app, root, { kind, namespace, name, api }) {
  const where = path(kind, namespace, name);
  const bar = el("div", { class: "log-bar" });
  const findings = el("div", { class: "findings", "aria-live": "polite" });
  const text = el("pre", { class: "yaml", tabindex: "0" });
  const numbers = el("div", { class: "numbers", "aria-hidden": "true" });
  const area = el("textarea", { class: "yaml", "aria-label": "YAML", spellcheck: "false", autocomplete: "off", wrap: "off", oninput: () => { count(); drawBar(); } });
  const editor = el("div", { class: "editor", hidden: true }, numbers, area);
  fill(root, bar, findings, text, editor);
  let shown = "";
  let before = "";
  let mayChange = false;
  let isEditing = false;
  let checked = null; // the text whose diff is shown

  async function read() {
    return readable(await api.text(where, { accept: YAML }));
  }

  async function renew(version) {
    shown = version;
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

  async function edit() {
    before = await read();
    area.value = before;
    isEditing = true;
    leaveOrEnter();
    area.focus();
    area.setSelectionRange(0, 0);
  }

  function leave() {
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
      : mayChange ? action(t("yaml.edit"), edit) : el("span", { class: "hint" }, t("yaml.readOnly")));
  }

  /** Send the YAML to the API. Return `{sent, base, after}`, where `base` is the version that was edited. */
  async function put(wanted, query) {
    for (let tried = 1; ; tried += 1) {
      const now = await read();
      const sent = rebased(wanted, before, now);
      try {
        return { sent: sent ?? wanted, base: sent ? now : before, after: await api.text(`${where}?${query}`, { method: "PUT", body: sent ?? wanted, type: YAML, accept: YAML }) };
      } catch (error) {
        if (error.code !== 409 || !sent || tried === TRIES) throw error;
      }
    }
  }

  /** Preview the edit with a dry run, and find conflicts with other field managers. */
  async function check() {
    const wanted = area.value;
    try {
      const { sent, base, after } = await put(wanted, `dryRun=All&${MANAGER}`);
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
      await api.text(`${where}?dryRun=All&${MANAGER}`, { method: "PATCH", body: wanted, type: APPLY, accept: YAML });
      return [];
    } catch (error) {
      if (error.code !== 409 || !error.causes?.length) return []; // the dry run has already reported other errors
      return error.causes.map((cause) => `${cause.field} · ${/"([^"]+)"/.exec(cause.message)?.[1] ?? cause.message}`);
    }
  }

  async function apply() {
    try {
      await put(area.value, MANAGER);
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
    const rebase = async () => {
      before = await read();
      await check();
    };
    fill(findings, el("div", { class: "warning" }, el("p", {}, t("yaml.changed", { manager: last?.manager ?? "?" })), action(t("yaml.compare"), rebase)));
  }

  app.rights.may("update", kind, { namespace, name }).then((may) => {
    mayChange = may;
    drawBar();
  }, (error) => { if (error.code === undefined) throw error; });
  return { draw: (object) => { if (object && object.metadata.resourceVersion !== shown) renew(object.metadata.resourceVersion); } };
}
