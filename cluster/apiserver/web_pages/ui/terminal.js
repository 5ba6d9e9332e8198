// A shell in a container. The session runs between this tab and the container's node; no server stores it.

import { path } from "./api.js";
import { el, fill, gathered } from "./dom.js";
import { kindOf } from "./kinds.js";
import { action } from "./components.js";
import { Screen } from "./screen.js";
import { t } from "./i18n.js";

const PROTOCOL = "v5.channel.k8s.io";
const [STDIN, , , ERROR, RESIZE] = [0, 1, 2, 3, 4];
const SHELL = ["/bin/sh", "-c", "TERM=xterm-256color; export TERM; command -v bash >/dev/null 2>&1 && exec bash || exec sh"];
const KEYS = { Enter: "\r", Backspace: "\u007f", Tab: "\t", Escape: "\u001b", Delete: "\u001b[3~", Insert: "\u001b[2~", PageUp: "\u001b[5~", PageDown: "\u001b[6~" };
const ARROWS = { ArrowUp: "A", ArrowDown: "B", ArrowRight: "C", ArrowLeft: "D", Home: "H", End: "F" };
const FUNCTIONS = ["OP", "OQ", "OR", "OS", "[15~", "[17~", "[18~", "[19~", "[20~", "[21~", "[23~", "[24~"];

/** Return the sequence for a key, or null if the key types text or is handled by the browser. */
export function keyText(event, keypad) {
  if (event.isComposing || event.metaKey) return null;
  if (event.key in ARROWS) return `\u001b${event.ctrlKey ? "[1;5" : keypad ? "O" : "["}${ARROWS[event.key]}`;
  if (event.shiftKey && event.key === "Tab") return null; // lets keyboard users leave the terminal
  if (event.key in KEYS) return KEYS[event.key];
  const numbered = /^F([0-9]+)$/.exec(event.key);
  if (numbered) return `\u001b${FUNCTIONS[numbered[1] - 1] ?? ""}`;
  if (event.ctrlKey && !event.altKey && event.key.length === 1) {
    if (event.shiftKey && /[cv]/i.test(event.key)) return null; // terminal-style copy and paste
    const code = event.key.toUpperCase().charCodeAt(0);
    return code >= 64 && code < 96 ? String.fromCharCode(code - 64) : event.key === " " ? "\0" : null;
  }
  return event.altKey && !event.ctrlKey && event.key.length === 1 ? `\u001b${event.key}` : null;
}

export function terminalTab(app, root, { namespace, name, api }) {
  const output = el("div", { class: "screen", role: "log", "aria-label": t("terminal.screen") });
  const input = el("textarea", { class: "keys", "aria-label": t("terminal.label"), autocapitalize: "off", autocomplete: "off", spellcheck: "false" });
  const frame = el("div", { class: "terminal", onclick: () => { if (getSelection().isCollapsed) input.focus({ preventScroll: true }); } }, output, input);
  const bar = el("div", { class: "log-bar" });
  const said = el("p", { class: "log-said", role: "status" });
  fill(root, bar, said, frame);
  const encoder = new TextEncoder();
  let decoder = new TextDecoder();
  let socket = null;
  let container = "";
  let begun = false;
  let ending = "";
  let wasSilent = false;
  let early = []; // input typed before the session opened
  const screen = new Screen(80, 24, (text) => send(text));

  const post = (channel, bytes) => {
    if (socket?.readyState !== WebSocket.OPEN) return;
    const frame = new Uint8Array(bytes.length + 1);
    frame[0] = channel;
    frame.set(bytes, 1);
    socket.send(frame);
  };
  const send = (text) => {
    if (socket?.readyState === WebSocket.CONNECTING) early.push(text);
    else post(STDIN, encoder.encode(text));
  };

  function open() {
    socket?.close();
    ending = "";
    early = [];
    decoder = new TextDecoder();
    screen.above = [];
    screen.reset();
    said.textContent = t("terminal.opening");
    const query = new URLSearchParams([["container", container], ["stdin", "true"], ["stdout", "true"], ["tty", "true"], ...SHELL.map((argument) => ["command", argument])]);
    const opened = socket = api.socket(`${path(kindOf("pods"), namespace, name, "exec")}?${query}`, PROTOCOL);
    opened.binaryType = "arraybuffer";
    let wasOpen = false;
    opened.onopen = () => {
      wasOpen = true;
      said.textContent = "";
      measure();
      early.splice(0).forEach(send);
      input.focus({ preventScroll: true });
    };
    opened.onmessage = ({ data }) => {
      const bytes = new Uint8Array(data);
      if (bytes[0] === ERROR) ending = endOf(new TextDecoder().decode(bytes.subarray(1)));
      else if (bytes.length > 1) {
        screen.write(decoder.decode(bytes.subarray(1), { stream: true }));
        draw();
      }
    };
    opened.onclose = () => {
      if (socket !== opened) return;
      socket = null;
      if (!api.closed) fill(said, ending || t(wasOpen ? "terminal.lost" : "terminal.refused"), " ", action(t("terminal.again"), open));
    };
  }

  /** Fit the screen to the available space and send the new size to the program. */
  function measure() {
    const probe = el("span", {}, "0".repeat(50));
    const line = output.appendChild(el("div", { class: "row" }, probe));
    const [{ width }, { height }] = [probe.getBoundingClientRect(), line.getBoundingClientRect()];
    line.remove();
    if (!width) return;
    const columns = Math.max(20, Math.floor((frame.clientWidth - 24) / (width / 50)));
    const rows = Math.max(5, Math.floor((frame.clientHeight - 20) / height));
    if (columns !== screen.columns || rows !== screen.rows) screen.resize(columns, rows);
    post(RESIZE, encoder.encode(JSON.stringify({ Width: columns, Height: rows })));
    draw();
  }

  const draw = gathered(() => {
    const isAtEnd = frame.scrollHeight - frame.scrollTop - frame.clientHeight < 60;
    const above = screen.other ? [] : screen.above;
    const lines = [...above, ...screen.lines];
    const cursor = above.length + screen.y;
    while (output.childElementCount > lines.length) output.lastChild.remove();
    lines.forEach((line, at) => {
      const rowElement = output.children[at] ?? output.appendChild(el("div", { class: "row" }));
      const place = at === cursor && screen.showsCursor && socket ? Math.min(screen.x, screen.columns - 1) : -1;
      const key = `${place} ${line.map((cell) => cell.join("\u0001")).join("")}`;
      if (rowElement.drawn === key) return;
      rowElement.drawn = key;
      fill(rowElement, runs(line, place));
    });
    if (isAtEnd) frame.scrollTop = frame.scrollHeight;
  }, 16);

  /** Warn that input may be lost while the API server is unresponsive, as the socket does not report it. */
  function warnIfUnresponsive() {
    const { isSilent } = app.live.connection;
    if (isSilent === wasSilent || !socket) return;
    wasSilent = isSilent;
    said.textContent = isSilent ? t("terminal.silent") : "";
    if (!isSilent) post(STDIN, new Uint8Array()); // a different server will now reject the session
  }

  input.onkeydown = (event) => {
    const text = keyText(event, screen.keypad);
    if (text === null) return;
    event.preventDefault();
    event.stopPropagation();
    if (!socket && event.key === "Enter") open();
    else send(text);
  };
  input.oninput = (event) => {
    if (event.isComposing) return;
    send(input.value);
    input.value = "";
  };
  input.addEventListener("compositionend", () => {
    send(input.value);
    input.value = "";
  });
  input.addEventListener("paste", (event) => {
    event.preventDefault();
    const text = event.clipboardData.getData("text").replace(/\r?\n/g, "\r");
    send(screen.bracketed ? `\u001b[200~${text}\u001b[201~` : text);
  });
  const seen = new ResizeObserver(gathered(measure, 100));
  seen.observe(frame);

  async function begin(pod) {
    if (!(await app.rights.may("create", kindOf("pods"), { namespace, name, subresource: "exec" }))) {
      said.textContent = t("terminal.forbidden");
      return;
    }
    const names = pod.spec.containers.map((spec) => spec.name);
    [container] = names;
    if (names.length > 1) {
      fill(bar, el("select", { "aria-label": t("field.container"), onchange: (event) => { container = event.target.value; open(); } }, names.map((containerName) => el("option", { value: containerName }, containerName))));
    }
    open();
  }

  return {
    draw: (pod) => {
      warnIfUnresponsive();
      if (!pod || begun) return;
      begun = true;
      begin(pod);
    },
    close: () => {
      seen.disconnect();
      socket?.close();
    },
  };
}

/** Split a line into runs of equal style. The cursor cell is its own run. */
function runs(line, cursor) {
  const result = [];
  line.forEach(([character, look], at) => {
    const name = at === cursor ? `${look} cursor`.trim() : look;
    const last = result.at(-1);
    if (last && last.name === name) last.text += character;
    else result.push({ name, text: character });
  });
  const end = result.at(-1);
  if (end && !end.name) end.text = end.text.trimEnd() || " ";
  return result.map((run) => (run.name ? el("span", { class: run.name }, run.text) : run.text));
}

/** Return the message for the Status that ends a session. */
function endOf(text) {
  try {
    const status = JSON.parse(text);
    return status.status === "Success" ? t("terminal.ended") : String(status.message ?? text);
  } catch {
    return text;
  }
}
