// The application shell: sign-in, namespace selection and navigation.

import { Api, ApiError, path } from "./api.js";
import { byId, el, fill, update } from "./dom.js";
import { kindOf } from "./kinds.js";
import { Live } from "./live.js";
import { say } from "./components.js";
import { finishSignIn, providerHost, startSignIn } from "./oidc.js";
import { Rights } from "./permissions.js";
import { problemView } from "./problems.js";
import { pageOf, PLACES } from "./router.js";
import { THEMES, Theme } from "./theme.js";
import { drafts } from "./yaml.js";
import { LANGUAGES, language, speak, t } from "./i18n.js";

const TOKEN = "hanse-ui-token";
const SCOPE = "hanse-ui-namespace";
const NAMESPACE = /^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$/;
const TICK = 15_000; // ms between redraws for time-dependent states, such as ages and an old check for problems
const REVIEW = { apiVersion: "authentication.k8s.io/v1", kind: "SelfSubjectReview" };

const theme = new Theme("hanse-ui-theme");
let app = null;

class App {
  constructor(api, user) {
    this.api = api;
    this.user = user;
    this.rights = new Rights(api);
    this.live = new Live(api, this.rights, () => this.draw());
    this.searchText = "";
    this.drains = new Map(); // by node; a drain continues while the user looks at other pages
  }

  async start() {
    const [, own] = /^system:serviceaccount:([^:]+):/.exec(this.user) ?? [];
    const kept = sessionStorage.getItem(SCOPE);
    // A user who cannot list Pods in all namespaces starts in the account's own namespace.
    const seesAll = await this.rights.may("list", kindOf("pods"));
    this.look(kept ?? (seesAll ? "" : own ?? ""));
    this.seesAll = seesAll;
    this.ticking = setInterval(() => this.draw(), TICK);
    this.open();
    this.offerNamespaces();
  }

  stop() {
    clearInterval(this.ticking);
    for (const drain of this.drains.values()) drain.stopping.abort();
    this.page?.close?.();
    this.live.close();
    this.api.close();
  }

  look(scope) {
    this.scope = scope;
    sessionStorage.setItem(SCOPE, scope);
    byId("scope").value = scope;
  }

  /** Return the namespace whose objects a page needs: the selected one, unless the page is about something outside it. */
  scopeOf({ namespace = this.scope }) {
    if (this.seesAll) return this.scope && namespace;
    return namespace || this.scope;
  }

  async offerNamespaces() {
    if (!(await this.rights.may("list", kindOf("namespaces")))) return;
    const namespaces = await this.api.items(path(kindOf("namespaces")));
    fill(byId("namespaces"), namespaces.map((namespace) => el("option", { value: namespace.metadata.name })));
  }

  /** Open the page for the current URL. */
  open() {
    if (this.scope === undefined) return; // `start` opens the page once it has determined the namespace
    const parts = location.hash.replace(/^#\/?/, "").split("/").map(decoded);
    this.page?.close?.();
    this.place = pageOf(parts);
    this.live.look(this.scopeOf(this.place));
    const root = el("div", { class: "content" });
    fill(byId("page"), root);
    byId("page").scrollTop = 0;
    this.page = this.place.make(this, root, parts);
    document.title = `${this.page.title} · ${location.hostname}`;
    byId("nav").classList.remove("open");
    this.drawNav();
    this.draw();
  }

  drawNav() {
    const more = () => {
      byId("nav").classList.toggle("open");
      this.drawNav();
    };
    const isOpen = byId("nav").classList.contains("open");
    update(byId("nav"), PLACES.map(({ name, href }) => el("a", { href, "aria-current": this.place.name === name ? "page" : null, class: name }, t(`nav.${name}`))),
      el("button", { type: "button", class: "more", "aria-expanded": String(isOpen), onclick: more }, t(isOpen ? "nav.less" : "nav.more")));
  }

  draw() {
    if (app !== this || !this.page) return;
    this.page.draw?.();
    const { state } = this.live;
    const live = byId("live");
    if (live.textContent !== t(`live.${state}`)) live.textContent = t(`live.${state}`);
    live.dataset.tone = { waiting: "warn", loading: "quiet", live: "good" }[state];
    const { staleSince } = this.live.connection;
    const unknown = this.place !== PLACES[0] && this.live.problems.unknown; // the overview has it below its heading
    const said = staleSince ? t("live.stale", { time: new Date(staleSince).toLocaleTimeString(language) }) : unknown ? problemView.say(unknown) : "";
    if (byId("stale").textContent !== said) byId("stale").textContent = said;
  }

  find(text) {
    this.searchText = text.trim().toLowerCase();
    if (this.page?.finds) {
      this.page.finds();
      this.draw();
    } else if (this.searchText) {
      location.hash = "#/workloads";
    }
  }

  /** Return whether a record contains all search terms. */
  matches(record) {
    return !this.searchText || this.searchText.split(/\s+/).every((word) => record.searched.includes(word));
  }
}

/** Decode a URL segment. An invalid one, such as a lone `%`, is returned unchanged. */
function decoded(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

async function signIn(token, keep) {
  const answer = await new Api(token).request("/apis/authentication.k8s.io/v1/selfsubjectreviews", { method: "POST", body: REVIEW });
  if (keep) sessionStorage.setItem(TOKEN, token);
  const user = String(answer.status?.userInfo?.username ?? "?");
  byId("cluster-name").textContent = location.hostname;
  byId("sign-in").hidden = true;
  byId("app").hidden = false;
  byId("user").textContent = user.split(":").at(-1);
  byId("who").textContent = t("menu.who", { user });
  byId("sign-out").hidden = !token;
  app = new App(new Api(token, () => signOut(t("signIn.expired"))), user);
  await app.start();
}

function signOut(why = "") {
  app?.stop();
  app = null;
  sessionStorage.removeItem(TOKEN);
  sessionStorage.removeItem(SCOPE);
  fill(byId("page"));
  byId("token").value = "";
  byId("app").hidden = true;
  byId("sign-in").hidden = false;
  byId("sign-in-error").textContent = why;
  byId("token").focus();
}

function translate() {
  byId("sign-in-provider").hidden = !providerHost;
  byId("sign-in-provider").textContent = t("signIn.provider", { host: providerHost });
  for (const element of document.querySelectorAll("[data-t]")) element.textContent = t(element.dataset.t);
  for (const element of document.querySelectorAll("[data-t-label]")) element.setAttribute("aria-label", t(element.dataset.tLabel));
  for (const element of document.querySelectorAll("[data-t-placeholder]")) element.placeholder = t(element.dataset.tPlaceholder);
  fill(byId("language"), Object.entries(LANGUAGES).map(([value, name]) => el("option", { value, selected: value === language }, name)));
  fill(byId("theme"), THEMES.map((value) => el("option", { value, selected: value === theme.chosen }, t(`theme.${value}`))));
}

async function submitted(event) {
  event.preventDefault();
  const notice = byId("sign-in-error");
  notice.textContent = "";
  try {
    await signIn(byId("token").value.trim(), byId("keep").checked);
    byId("token").value = "";
    if (!byId("app").contains(document.activeElement)) byId("page").focus(); // the user may already be searching
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    notice.textContent = error.code === 401 ? t("signIn.refused") : error.message;
  }
}

async function signInWithProvider() {
  try {
    await startSignIn(byId("keep").checked);
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    byId("sign-in-error").textContent = error.message;
  }
}

function listen() {
  byId("sign-in-provider").onclick = signInWithProvider;
  byId("sign-in-form").onsubmit = submitted;
  byId("sign-out").onclick = () => {
    drafts.clear();
    signOut();
  };
  addEventListener("beforeunload", (event) => {
    if (drafts.size || app?.drains.size) event.preventDefault(); // the browser asks the user
  });
  byId("theme").onchange = (event) => theme.choose(event.target.value);
  byId("language").onchange = (event) => {
    speak(event.target.value);
    location.reload();
  };
  byId("find").oninput = (event) => app?.find(event.target.value);
  byId("find").onkeydown = (event) => {
    const table = document.querySelector("#page .grid");
    if (!table || !["Enter", "ArrowDown"].includes(event.key)) return;
    event.preventDefault();
    table.focus();
  };
  byId("scope").onfocus = (event) => event.target.select();
  // Selecting a namespace from the list, or clearing the field, takes effect without Enter.
  byId("scope").oninput = (event) => {
    if (event.inputType === "insertReplacementText" || !event.target.value) event.target.dispatchEvent(new Event("change"));
  };
  byId("scope").onchange = (event) => {
    const wanted = event.target.value.trim();
    event.target.setCustomValidity(wanted && !NAMESPACE.test(wanted) ? t("scope.invalid") : "");
    if (!event.target.reportValidity() || !app || wanted === app.scope) return;
    app.look(wanted);
    app.open();
  };
  addEventListener("hashchange", () => {
    app?.open();
    if (document.activeElement !== byId("find")) byId("page").focus({ preventScroll: true }); // keep the focus in the search field
  });
  // Show the API's message for errors that no page handles.
  addEventListener("unhandledrejection", (event) => {
    if (!(event.reason instanceof ApiError)) return;
    event.preventDefault();
    say(event.reason.message, "bad");
  });
  addEventListener("click", (event) => {
    if (!byId("menu").contains(event.target)) byId("menu").open = false;
  });
  addEventListener("keydown", (event) => {
    const isTyping = /^(INPUT|SELECT|TEXTAREA)$/.test(document.activeElement?.tagName ?? "") || document.activeElement?.closest(".terminal");
    if (event.key === "Escape") byId("menu").open = false;
    if (event.key === "/" && !isTyping) {
      event.preventDefault();
      byId("find").focus();
    }
  });
}

async function begin() {
  translate();
  listen();
  try {
    const issued = await finishSignIn();
    if (issued) return await signIn(issued.token, issued.keep);
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    return signOut(error.code === 401 ? t("signIn.refused") : error.message);
  }
  const token = sessionStorage.getItem(TOKEN);
  // Over plain HTTP the page is served through `kubectl proxy`, which authenticates the requests.
  if (!token && location.protocol === "https:") return signOut();
  try {
    await signIn(token ?? "", Boolean(token));
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    signOut(error.code === 401 ? t("signIn.expired") : error.message);
  }
}

await begin();
