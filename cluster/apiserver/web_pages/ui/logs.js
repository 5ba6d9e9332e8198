// The log viewer, for one Pod or all Pods of a workload.

import { path, where } from "./api.js";
import { el, fill, foreign, gathered, update } from "./dom.js";
import { kindOf } from "./kinds.js";
import { LogStream, lineOf, logPath } from "./log_stream.js";
import { action, download, say } from "./components.js";
import { number, t } from "./i18n.js";

const KEPT = 5000; // lines
const CHUNK = 200; // lines per element; off-screen elements are not rendered
const STREAMS = 60;
const TAIL = 1000;

export function logsTab(app, root, { kind, namespace, name, api }) {
  const isPod = kind.name === "pods";
  const options = { container: "", pod: "", previous: false, text: "", wrap: true, times: false };
  const streams = new Map();
  const troubles = new Map();
  const podsByName = new Map();
  let pods = [];
  let lines = [];
  let fresh = [];
  let mayRead = null;
  let asked = false;
  let following = null;
  let previousSaid = "";

  const bar = el("div", { class: "log-bar" });
  const said = el("p", { class: "log-said", role: "status" });
  const view = el("div", { class: "log wrap", tabindex: "0", role: "log", "aria-label": t("tab.logs"), "aria-live": "off" });
  const jump = el("button", { type: "button", class: "jump", hidden: true, onclick: () => { view.scrollTop = view.scrollHeight; } }, t("logs.end"));
  view.addEventListener("scroll", () => { jump.hidden = isAtEnd(); }, { passive: true });
  const resized = new ResizeObserver(() => { if (jump.hidden) view.scrollTop = view.scrollHeight; });
  resized.observe(view);
  fill(root, bar, said, el("div", { class: "log-frame" }, view, jump));

  const isAtEnd = () => view.scrollHeight - view.scrollTop - view.clientHeight < 40;
  const tell = {
    lines: (source, received) => {
      for (const line of received) fresh.push({ ...line, source });
      flush();
    },
    trouble: (source, text) => {
      if (text) troubles.set(keyOf(source), { source, text });
      else troubles.delete(keyOf(source));
      drawSaid();
    },
  };

  const sources = () => pods.filter((pod) => !options.pod || pod.metadata.name === options.pod)
    .flatMap((pod) => [...(pod.spec.initContainers ?? []), ...pod.spec.containers].map((container) => ({ namespace, pod: pod.metadata.name, container: container.name })))
    .filter((source) => !options.container || source.container === options.container);

  /** Open a stream for each selected container and close the others. */
  function arrange() {
    if (!mayRead || options.previous) return;
    const wanted = new Map(sources().slice(0, STREAMS).map((source) => [keyOf(source), source]));
    for (const [key, stream] of streams) {
      if (wanted.has(key)) continue;
      stream.close();
      streams.delete(key);
      troubles.delete(key);
    }
    for (const [key, source] of wanted) if (!streams.has(key)) streams.set(key, new LogStream(api, source, Math.ceil(TAIL / wanted.size), tell));
    drawSaid();
  }

  function restart() {
    for (const stream of streams.values()) stream.close();
    streams.clear();
    troubles.clear();
    lines = [];
    fresh = [];
    previousSaid = "";
    fill(view);
    if (options.previous) readPrevious();
    else arrange();
    drawSaid();
  }

  async function readPrevious() {
    const errors = [];
    const texts = await Promise.all(sources().filter(hasRestarted).slice(0, STREAMS).map(async (source) => {
      try {
        const text = await api.text(logPath(source, { previous: "true", tailLines: String(TAIL) }));
        return text.split("\n").filter(Boolean).map((raw) => ({ ...lineOf(raw), source }));
      } catch (error) {
        if (error.code === undefined) throw error;
        errors.push([source, error.message]);
        return [];
      }
    }));
    if (!options.previous) return;
    for (const [source, text] of errors) tell.trouble(source, text);
    fresh = texts.flat();
    previousSaid = fresh.length ? "" : t(texts.length ? "logs.previousSilent" : "logs.noPrevious");
    flush();
  }

  function hasRestarted({ pod, container }) {
    const { containerStatuses = [], initContainerStatuses = [] } = podsByName.get(pod)?.status ?? {};
    return [...containerStatuses, ...initContainerStatuses].some((status) => status.name === container && status.lastState?.terminated);
  }

  const flush = gathered(() => {
    // Lines from several containers arrive in chunks, so sort each batch by time.
    fresh.sort((a, b) => (a.time < b.time ? -1 : a.time > b.time ? 1 : 0));
    const isFollowing = isAtEnd();
    lines.push(...fresh);
    append(fresh.filter(isWanted));
    fresh = [];
    if (lines.length > KEPT) lines = lines.slice(-KEPT);
    while (view.childElementCount * CHUNK > KEPT + CHUNK) view.firstChild.remove();
    if (isFollowing) view.scrollTop = view.scrollHeight;
    drawSaid();
  }, 150);

  const isWanted = (line) => !options.text || line.text.toLowerCase().includes(options.text);

  function append(added) {
    const all = sources();
    const isMany = all.length > 1;
    view.style.setProperty("--source", `${Math.max(1, ...all.map((source) => short(source).length))}ch`);
    for (let at = 0; at < added.length;) {
      let chunk = view.lastChild;
      if (!chunk || chunk.childElementCount >= CHUNK) chunk = view.appendChild(el("div", { class: "chunk" }));
      const part = added.slice(at, at + CHUNK - chunk.childElementCount);
      chunk.append(...part.map((line) => row(line, isMany)));
      at += part.length;
    }
  }

  function row({ time, text, source }, isMany) {
    return el("div", { class: "line", "data-tone": toneOf(text) }, options.times ? el("time", {}, time.slice(11, 23)) : null,
      isMany ? el("span", { class: "source" }, foreign(short(source))) : null, el("span", { class: "text" }, marked(text)));
  }

  function marked(text) {
    const at = options.text ? text.toLowerCase().indexOf(options.text) : -1;
    if (at < 0) return text;
    const end = at + options.text.length;
    return [text.slice(0, at), el("mark", {}, text.slice(at, end)), text.slice(end)];
  }

  /** Return a short label for a source: the Pod name's suffix, and the container if there are several. */
  function short({ pod, container }) {
    const { containers = [], initContainers = [] } = pods[0]?.spec ?? {};
    const own = pod.startsWith(`${name}-`) ? pod.split("-").at(-1) : pod;
    return isPod ? container : containers.length + initContainers.length > 1 ? `${own}/${container}` : own;
  }

  function redraw() {
    fill(view);
    append(lines.filter(isWanted));
    view.scrollTop = view.scrollHeight;
  }

  async function save() {
    const all = sources();
    const texts = await Promise.all(all.map(async (source) => {
      const text = await api.text(logPath(source, options.previous ? { previous: "true" } : {})).catch((error) => `${error.message}\n`);
      return all.length > 1 ? `==> ${source.pod}/${source.container} <==\n${text}` : text;
    }));
    download(`${name}.log`, texts.join("\n"));
    say(t("logs.saved", { file: `${name}.log` }));
  }

  function drawSaid() {
    if (mayRead === false) said.textContent = t("logs.forbidden");
    else if (troubles.size) fill(said, [...troubles.values()].slice(0, 3).map(({ source, text }) => el("span", {}, foreign(`${source.pod}/${source.container}: ${text}`, 400))));
    else if (mayRead && !pods.length && asked) said.textContent = t("logs.noPods");
    else if (sources().length > STREAMS) said.textContent = t("logs.tooMany", { n: number(STREAMS), all: number(sources().length) });
    else if (mayRead && !lines.length) said.textContent = options.previous ? previousSaid : t("logs.silent");
    else said.textContent = "";
  }

  function drawBar() {
    const containers = [...new Set(pods.flatMap((pod) => [...(pod.spec.initContainers ?? []), ...pod.spec.containers].map((container) => container.name)))];
    const choice = (label, value, all, names, set) => (names.length > 1
      ? el("select", { "aria-label": label, onchange: (event) => { set(event.target.value); restart(); } }, [["", all], ...names.map((optionName) => [optionName, optionName])].map(([optionValue, shown]) => el("option", { value: optionValue, selected: optionValue === value }, shown)))
      : null);
    const toggle = (label, option, then) => el("label", { class: "toggle" }, el("input", { type: "checkbox", checked: options[option], onchange: (event) => { options[option] = event.target.checked; then(); } }), label);
    update(bar,
      choice("Pod", options.pod, t("logs.allPods"), isPod ? [] : pods.map((pod) => pod.metadata.name).sort(), (value) => { options.pod = value; }),
      choice(t("field.container"), options.container, t("logs.allContainers"), containers, (value) => { options.container = value; }),
      el("input", { type: "search", placeholder: t("logs.filter"), "aria-label": t("logs.filter"), oninput: (event) => { options.text = event.target.value.toLowerCase(); redraw(); } }),
      toggle(t("logs.previous"), "previous", restart),
      toggle(t("logs.times"), "times", redraw),
      toggle(t("logs.wrap"), "wrap", () => view.classList.toggle("wrap", options.wrap)),
      action(t("logs.download"), save));
  }

  async function begin() {
    mayRead = await app.rights.may("get", kindOf("pods"), { namespace, subresource: "log" });
    drawSaid();
    arrange();
  }

  function follow(selector) {
    following = selector;
    const changed = () => {
      pods = [...podsByName.values()].filter((pod) => !pod.metadata.deletionTimestamp || streams.size);
      asked = true;
      drawBar();
      arrange();
      if (options.previous && !lines.length) readPrevious();
    };
    api.follow(path(kindOf("pods"), namespace), {
      begin: () => podsByName.clear(),
      items: (objects) => { for (const pod of objects) podsByName.set(pod.metadata.name, pod); },
      end: changed,
      change: (type, pod) => {
        if (type === "DELETED") podsByName.delete(pod.metadata.name);
        else podsByName.set(pod.metadata.name, pod);
        if (type !== "MODIFIED") changed();
      },
      state: () => {},
    }, selector);
  }

  begin();
  return {
    draw: (object) => {
      if (!object || following !== null) return;
      following = "";
      follow(isPod ? where("metadata.name", name) : `labelSelector=${encodeURIComponent(selectorText(object.spec?.selector ?? {}))}`);
    },
    close: () => {
      resized.disconnect();
      for (const stream of streams.values()) stream.close();
    },
  };
}

const BAD = /\b(ERROR|FATAL|PANIC|CRITICAL|SEVERE)\b|\blevel"?[=:] ?"?(error|fatal|panic|critical)\b|^\[?(error|fatal)\b|^[EF]\d{4} |^Traceback /;
const WARN = /\bWARN(ING)?\b|\blevel"?[=:] ?"?warn|^\[?warn|^W\d{4} /;

/** Guess a line's severity from its text. */
export function toneOf(text) {
  const start = text.slice(0, 400);
  return BAD.test(start) ? "bad" : WARN.test(start) ? "warn" : null;
}

function keyOf({ pod, container }) {
  return `${pod}/${container}`;
}

/** Format a label selector for a query. */
export function selectorText({ matchLabels = {}, matchExpressions = [] }) {
  const requirement = ({ key, operator, values = [] }) => ({ In: `${key} in (${values.join(",")})`, NotIn: `${key} notin (${values.join(",")})`, Exists: key, DoesNotExist: `!${key}` })[operator];
  return [...Object.entries(matchLabels).map(([key, value]) => `${key}=${value}`), ...matchExpressions.map(requirement)].join(",");
}
