// The API client: paginated lists, watches that reconnect, and streams.

import { setClock } from "./clock.js";

const PAGE = 250; // objects per page, few enough to process within one frame
const IDLE_TIMEOUT = 150_000; // ms without a message, including bookmarks, after which a watch is considered dead
const MAX_BACKOFF = 10_000;
const RETRY_DELAY = 400; // ms before retrying a read that a network error interrupted
const PROTOCOL = "base64.binary.k8s.io";
const TOKEN_PROTOCOL = "base64url.bearer.authorization.k8s.io.";
const SENDABLE = /^[ -~]*$/; // a browser refuses to send other characters in a header
export const YAML = "application/yaml";

let line = new AbortController(); // aborts pending reads when the browser goes offline; they are retried
addEventListener("offline", () => {
  line.abort();
  line = new AbortController();
});

/** Return the path of a kind, which is `{group, version, plural, namespaced}`. Without a name, it is that of the list. */
export function path(kind, namespace = "", name = "", subresource = "") {
  const root = kind.group ? `/apis/${kind.group}/${kind.version}` : `/api/${kind.version}`;
  const within = kind.namespaced && namespace ? ["namespaces", namespace] : [];
  return [root, ...[...within, kind.plural, name, subresource].filter(Boolean).map(encodeURIComponent)].join("/");
}

/** Return a field selector query. The value is escaped, because role names can contain any character. */
export function where(field, value) {
  return `fieldSelector=${encodeURIComponent(`${field}=${value.replace(/[\\,=]/g, "\\$&")}`)}`;
}

export class ApiError extends Error {
  /** `causes`: the Status's causes, such as the fields of a conflict. */
  constructor(code, message, causes = []) {
    super(message);
    this.code = code;
    this.causes = causes;
  }
}

export class Api {
  #token;
  #signedOut;
  #stopping = new AbortController();

  /**
   * `token`: empty if a proxy such as `kubectl proxy` authenticates the requests. `signedOut` is called when the server rejects
   * the token, and that request never settles. Without it, the request throws.
   */
  constructor(token, signedOut = null) {
    this.#token = token;
    this.#signedOut = signedOut;
  }

  /** Return a new client with the same token, which can be closed independently. */
  again() {
    return new Api(this.#token, this.#signedOut);
  }

  /** Abort all requests and watches. Their promises never settle. */
  close() {
    this.#stopping.abort();
  }

  get closed() {
    return this.#stopping.signal.aborted;
  }

  /** Return whether the server responds to a HEAD request within the timeout. A proxy responds with 5xx in its place. */
  async answers(file, milliseconds) {
    try {
      const response = await fetch(file, { method: "HEAD", cache: "no-store", credentials: "omit", signal: AbortSignal.timeout(milliseconds) });
      if (response.ok) setClock(response);
      return response.status < 500;
    } catch {
      return false;
    }
  }

  /** Call `signedOut` if the token is no longer valid. Other failures say nothing about the token. */
  async checkToken() {
    try {
      await this.text("/api", { again: false });
    } catch (fault) {
      if (!(fault instanceof ApiError)) throw fault;
    }
  }

  /** Send a request and return the parsed response. Throws ApiError, with code 0 if there was no response. */
  async request(path, { method = "GET", body } = {}) {
    return JSON.parse(await this.text(path, { method, body: body && JSON.stringify(body), accept: "application/json" }));
  }

  /** Return the items of a list. `accept` selects another representation. */
  async items(path, accept = "application/json") {
    return JSON.parse(await this.text(path, { accept })).items ?? []; // an empty list may be null
  }

  /** Send a read or a dry run, and return the response as YAML. An error is in YAML too, so it is requested again as JSON. */
  async yaml(path, options = {}) {
    try {
      return await this.text(path, { ...options, accept: YAML });
    } catch (fault) {
      if (fault.code) await this.text(path, { ...options, accept: "application/json" });
      throw fault;
    }
  }

  /** Send a request with any content type and return the response as text. Throws ApiError. */
  async text(path, { method = "GET", body, accept = "*/*", type = "application/json", again = true } = {}) {
    if (!SENDABLE.test(this.#token)) throw new ApiError(401, "the token has characters that no token has");
    let response;
    let answer;
    try {
      response = await fetch(path, {
        method,
        body,
        headers: { ...(this.#token && { Authorization: `Bearer ${this.#token}` }), Accept: accept, "Content-Type": type },
        credentials: "omit",
        cache: "no-store",
        redirect: "error",
        signal: method === "GET" ? AbortSignal.any([this.#stopping.signal, line.signal]) : this.#stopping.signal,
      });
      if (response.ok) setClock(response);
      answer = await response.text();
    } catch (fault) {
      if (this.closed) return new Promise(() => {}); // the caller is no longer waiting
      // Reads and reviews are safe to retry.
      if (again && (method === "GET" || path.endsWith("reviews"))) {
        await this.#sleep(RETRY_DELAY);
        return this.text(path, { method, body, accept, type, again: false });
      }
      throw new ApiError(0, `the API server is not responding (${fault.message})`);
    }
    if (response.ok) return answer;
    if (response.status === 401 && this.#signedOut) return new Promise(() => this.#signedOut());
    const { message, details } = statusOf(answer);
    throw new ApiError(response.status, message || response.statusText, details?.causes);
  }

  /** Open an authenticated WebSocket to the API. `path` includes the query; `protocol` is the subprotocol. */
  socket(path, protocol) {
    const url = new URL(path, location.href);
    url.protocol = url.protocol === "https:" ? "wss:" : "ws:";
    return new WebSocket(url, this.#token ? [protocol, TOKEN_PROTOCOL + base64url(this.#token)] : [protocol]);
  }

  /**
   * List and watch a resource until `close`. Calls these methods of `listener`: begin(), items(list) for each page, end() when
   * the list is complete, change(type, object), and state(state, detail) with loading, live, waiting or forbidden.
   * `selector`: query parameters that filter the objects.
   */
  async follow(path, listener, selector = "") {
    let wait = 0;
    while (!this.closed) {
      try {
        if (!wait) listener.state("loading"); // a retry keeps its state, so that a banner does not flicker
        const version = await this.#list(path, selector, listener);
        wait = 0;
        await this.#watchFrom(path, selector, version, listener);
      } catch (fault) {
        if (this.closed) return;
        if (!(fault instanceof ApiError)) throw fault;
        if (fault.code === 403 || fault.code === 404) {
          listener.state("forbidden", fault.message);
          wait = MAX_BACKOFF; // roles may change
        } else if (fault.code === 410) {
          wait = wait ? Math.min(wait * 2, MAX_BACKOFF) : 1;
        } else {
          wait = Math.min(Math.max(wait * 2, 250), MAX_BACKOFF);
          listener.state("waiting", fault.message);
        }
        await this.#sleep(wait * (0.75 + Math.random() / 2));
      }
    }
  }

  async #list(path, selector, listener) {
    listener.begin();
    let next = "";
    let version = "";
    do {
      const more = next ? `&continue=${encodeURIComponent(next)}` : "";
      const page = await this.request(`${path}?limit=${PAGE}${selector && `&${selector}`}${more}`);
      listener.items(page.items ?? []);
      version = page.metadata?.resourceVersion ?? "";
      next = page.metadata?.continue ?? "";
    } while (next);
    listener.end();
    return version;
  }

  /** Watch, reconnecting as needed. Throws ApiError when a new list is required. */
  async #watchFrom(path, selector, version, listener) {
    const seen = { version };
    while (!this.closed) {
      const opened = await this.#watch(path, selector, seen, listener);
      if (!opened) throw new ApiError(0, "the watch cannot be opened");
      if (!this.closed) listener.state("waiting", "the watch ended and is reconnecting");
    }
  }

  /** Run one watch connection. Resolves to whether it ever opened; rejects on an ERROR event. */
  #watch(path, selector, seen, listener) {
    const query = `watch=1&allowWatchBookmarks=true&resourceVersion=${encodeURIComponent(seen.version)}${selector && `&${selector}`}`;
    return new Promise((resolve, reject) => {
      const socket = this.socket(`${path}?${query}`, PROTOCOL);
      let opened = false;
      let silence = 0;
      const heard = () => {
        clearTimeout(silence);
        silence = setTimeout(() => socket.close(), IDLE_TIMEOUT);
      };
      const stop = () => socket.close();
      this.#stopping.signal.addEventListener("abort", stop);
      addEventListener("offline", stop);
      socket.onopen = () => {
        opened = true;
        heard();
        listener.state("live");
      };
      socket.onmessage = (message) => {
        heard();
        const event = JSON.parse(message.data);
        if (event.type === "ERROR") {
          reject(new ApiError(event.object?.code ?? 500, String(event.object?.message ?? "the watch failed")));
          socket.close();
          return;
        }
        seen.version = event.object?.metadata?.resourceVersion ?? seen.version;
        if (event.type !== "BOOKMARK") listener.change(event.type, event.object);
      };
      socket.onclose = () => {
        clearTimeout(silence);
        this.#stopping.signal.removeEventListener("abort", stop);
        removeEventListener("offline", stop);
        resolve(opened);
      };
    });
  }

  #sleep(milliseconds) {
    return new Promise((resolve) => {
      const done = () => {
        clearTimeout(timer);
        removeEventListener("online", done);
        this.#stopping.signal.removeEventListener("abort", done);
        resolve();
      };
      const timer = setTimeout(done, milliseconds);
      addEventListener("online", done);
      this.#stopping.signal.addEventListener("abort", done);
    });
  }
}

function base64url(text) {
  const bytes = Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join("");
  return btoa(bytes).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
}

/** Parse an error response as a Status. Any other body, such as a proxy's, is used as the message. */
function statusOf(refused) {
  try {
    const body = JSON.parse(refused);
    return { message: String(body.message ?? ""), details: body.details };
  } catch {
    return { message: refused.slice(0, 300) };
  }
}
