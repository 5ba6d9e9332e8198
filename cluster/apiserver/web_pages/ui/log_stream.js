// Stream one container's log line by line, reconnecting after interruptions.

import { path } from "./api.js";
import { kindOf } from "./kinds.js";

const PROTOCOL = "base64.binary.k8s.io";
const RETRY_DELAY = 2000; // ms

export function logPath({ namespace, pod, container }, query) {
  return `${path(kindOf("pods"), namespace, pod, "log")}?${new URLSearchParams({ container, timestamps: "true", ...query })}`;
}

/** Parse `2026-01-01T00:00:00.123Z text` into `{time, text}`. */
export function lineOf(raw) {
  const at = raw.indexOf(" ");
  return at > 0 ? { time: raw.slice(0, at), text: raw.slice(at + 1).replace(/\u001b\[[0-9;?]*[A-Za-z]/g, "") } : { time: "", text: raw };
}

export class LogStream {
  #last = "";
  #repeated = ""; // after a reconnect, the server repeats the last second of output, until this time
  #rest = "";
  #decoder = new TextDecoder();
  #socket = null;
  #closed = false;

  /** `source`: {namespace, pod, container}. `tell` receives lines(source, lines) and trouble(source, text). */
  constructor(api, source, tail, tell) {
    this.api = api;
    this.source = source;
    this.tell = tell;
    this.#open(tail);
  }

  close() {
    this.#closed = true;
    clearTimeout(this.timer);
    this.#socket?.close();
  }

  #open(tail) {
    const from = this.#last ? { sinceTime: this.#last } : { tailLines: String(tail) };
    let opened = false;
    [this.#repeated, this.#rest, this.#decoder] = [this.#last, "", new TextDecoder()];
    this.#socket = this.api.socket(logPath(this.source, { follow: "true", ...from }), PROTOCOL);
    this.#socket.onopen = () => {
      opened = true;
      this.tell.trouble(this.source, "");
    };
    this.#socket.onmessage = ({ data }) => this.#take(this.#decoder.decode(Uint8Array.from(atob(data), (character) => character.charCodeAt(0)), { stream: true }));
    this.#socket.onclose = ({ wasClean }) => {
      if (this.#closed) return;
      if (wasClean && this.#rest) this.#take("\n"); // a container's last line may lack its newline
      if (!opened) this.#ask();
      this.timer = setTimeout(() => this.#open(tail), RETRY_DELAY);
    };
  }

  /** Fetch the reason for a failure over HTTP, because a rejected WebSocket does not expose it. */
  async #ask() {
    try {
      await this.api.text(logPath(this.source, { tailLines: "1" }));
    } catch (error) {
      if (error.code === undefined) throw error;
      if (!this.#closed) this.tell.trouble(this.source, error.message);
    }
  }

  #take(text) {
    const lines = (this.#rest + text).split("\n");
    this.#rest = lines.pop();
    const fresh = lines.map(lineOf).filter((line) => line.time > this.#repeated || !line.time);
    if (!fresh.length) return;
    this.#last = fresh.reduce((last, { time }) => (time > last ? time : last), this.#last);
    this.tell.lines(this.source, fresh);
  }
}
