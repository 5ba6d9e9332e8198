// The API as a page uses it: lists in pages, watches that find their way back, and streams.

const PAGE = 250; // objects that are read within one frame
const SILENCE = 150_000; // ms without a word, bookmarks included, after which a connection is taken for dead
const LONGEST_WAIT = 10_000;
const BREATH = 400; // ms after which a question that a changing network has cut off is asked once more
const PROTOCOL = "base64.binary.k8s.io";
const TOKEN_PROTOCOL = "base64url.bearer.authorization.k8s.io.";

let line = new AbortController(); // of what only reads: it ends with the way to the server, and is asked again
addEventListener("offline", () => {
  line.abort();
  line = new AbortController();
});

export class ApiError extends Error {
  /** `causes`: what a Status has of them, such as the fields of a conflict. */
  constructor(code, message, causes = []) {
    super(message);
    this.code = code;
    this.causes = causes;
  }
}

export class Api {
  #token;
  #stopping = new AbortController();

  /** `token`: empty where something between here and the apiserver signs in, as `kubectl proxy` does. */
  constructor(token) {
    this.#token = token;
  }

  /** Another with the same token, which is closed by itself. */
  again() {
    return new Api(this.#token);
  }

  /** Ends every request and watch: none of them answers any more. */
  close() {
    this.#stopping.abort();
  }

  get closed() {
    return this.#stopping.signal.aborted;
  }

  /** Whether a file beside the page comes within so many milliseconds, whatever it says. */
  async answers(file, milliseconds) {
    try {
      await fetch(file, { method: "HEAD", cache: "no-store", credentials: "omit", signal: AbortSignal.timeout(milliseconds) });
      return true;
    } catch {
      return false;
    }
  }

  /** The answer as an object. Throws ApiError; code 0 when there was no answer. */
  async request(path, { method = "GET", body } = {}) {
    return JSON.parse(await this.text(path, { method, body: body && JSON.stringify(body), accept: "application/json" }));
  }

  /** The objects of a list; `accept` for another form of them. */
  async items(path, accept = "application/json") {
    return JSON.parse(await this.text(path, { accept })).items ?? []; // an empty list may be null
  }

  /** An answer that is text, or a request whose body is in another format than JSON. Throws ApiError. */
  async text(path, { method = "GET", body, accept = "*/*", type = "application/json", again = true } = {}) {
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
      answer = await response.text();
    } catch (fault) {
      if (this.closed) return new Promise(() => {}); // nobody waits for it any more
      // Reads and reviews change nothing, however often they arrive.
      if (again && (method === "GET" || path.endsWith("reviews"))) {
        await this.#sleep(BREATH);
        return this.text(path, { method, body, accept, type, again: false });
      }
      throw new ApiError(0, `the apiserver does not answer (${fault.message})`);
    }
    if (response.ok) return answer;
    const { message, details } = statusOf(answer);
    throw new ApiError(response.status, message || response.statusText, details?.causes);
  }

  /** A WebSocket to the API, signed in. `path` with its query; `protocol` is the one to speak. */
  socket(path, protocol) {
    const url = new URL(path, location.href);
    url.protocol = url.protocol === "https:" ? "wss:" : "ws:";
    return new WebSocket(url, this.#token ? [protocol, TOKEN_PROTOCOL + base64url(this.#token)] : [protocol]);
  }

  /**
   * Everything of one kind, now and from now on, until `close`. `tell` hears, in order:
   * begin(), items(list) once a page, end() when the list is whole, change(type, object), state(word, detail) with
   * the words loading, live, waiting and forbidden, and signedOut(). `selector`: a part of the query, to follow only some.
   */
  async follow(path, tell, selector = "") {
    let wait = 0;
    while (!this.closed) {
      try {
        tell.state("loading");
        const version = await this.#list(path, selector, tell);
        wait = 0;
        await this.#watchFrom(path, selector, version, tell);
      } catch (fault) {
        if (this.closed) return;
        if (!(fault instanceof ApiError)) throw fault;
        if (fault.code === 401) return tell.signedOut();
        if (fault.code === 403 || fault.code === 404) {
          tell.state("forbidden", fault.message);
          wait = LONGEST_WAIT; // roles may change
        } else if (fault.code === 410) {
          wait = wait ? Math.min(wait * 2, LONGEST_WAIT) : 1;
        } else {
          wait = Math.min(Math.max(wait * 2, 250), LONGEST_WAIT);
          tell.state("waiting", fault.message);
        }
        await this.#sleep(wait * (0.75 + Math.random() / 2));
      }
    }
  }

  async #list(path, selector, tell) {
    tell.begin();
    let next = "";
    let version = "";
    do {
      const more = next ? `&continue=${encodeURIComponent(next)}` : "";
      const page = await this.request(`${path}?limit=${PAGE}${selector && `&${selector}`}${more}`);
      tell.items(page.items ?? []);
      version = page.metadata?.resourceVersion ?? "";
      next = page.metadata?.continue ?? "";
    } while (next);
    tell.end();
    return version;
  }

  /** Watches after watches. Throws ApiError when one has to begin with a list again. */
  async #watchFrom(path, selector, version, tell) {
    const seen = { version };
    while (!this.closed) {
      const opened = await this.#watch(path, selector, seen, tell);
      if (!opened) throw new ApiError(0, "the watch cannot be opened");
      if (!this.closed) tell.state("waiting", "the watch ended and begins again");
    }
  }

  /** One connection's life. Resolves to whether it was ever open; rejects when the server says so. */
  #watch(path, selector, seen, tell) {
    const query = `watch=1&allowWatchBookmarks=true&resourceVersion=${encodeURIComponent(seen.version)}${selector && `&${selector}`}`;
    return new Promise((resolve, reject) => {
      const socket = this.socket(`${path}?${query}`, PROTOCOL);
      let opened = false;
      let silence = 0;
      const heard = () => {
        clearTimeout(silence);
        silence = setTimeout(() => socket.close(), SILENCE);
      };
      const stop = () => socket.close();
      this.#stopping.signal.addEventListener("abort", stop);
      addEventListener("offline", stop);
      socket.onopen = () => {
        opened = true;
        heard();
        tell.state("live");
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
        if (event.type !== "BOOKMARK") tell.change(event.type, event.object);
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
  const bytes = String.fromCharCode(...new TextEncoder().encode(text));
  return btoa(bytes).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
}

/** As the API refuses; of others, such as proxies, the text itself is the message. */
function statusOf(refused) {
  try {
    const found = JSON.parse(refused);
    return { message: String(found.message ?? ""), details: found.details };
  } catch {
    return { message: refused.slice(0, 300) };
  }
}
