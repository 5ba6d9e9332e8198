// The dashboard application: signs in, watches the API and renders the current selection.

import { Api, ApiError } from "./api.js";
import { Board } from "./board.js";
import { byId, el, fill, foreign, gathered } from "./dom.js";
import { ago, clock, since } from "./ages.js";
import { clusterDetails, namesDetails, objectDetails } from "./details.js";
import { isOf, podRecords } from "./pods.js";
import { described, policyFor } from "./policies.js";
import { MOVING, applicationRecord, clusterRecord, namesRecord, placementRecord, stateNow } from "./records.js";
import { Store } from "./store.js";
import { healthOf, story } from "./story.js";
import { Tally } from "./tally.js";
import { Theme } from "./theme.js";
import { troubles } from "./troubles.js";
import { ObjectList, NameList } from "./lists.js";
import { HEALTH, many } from "./words.js";

const TOKEN = "federation-board-token";
const THEMES = { auto: "◐ Auto", light: "☀ Light", dark: "☾ Dark" };
const CLUSTERS = "/apis/federation/v1beta1/clusters";
const GROUP = "/apis/federation.hanse.io/v1beta1";
const SHOWN_TROUBLES = 6;
const TICK = 15_000; // ms between redraws; ages are shown in minutes
const POD_PAGES = 4;
const NAMESPACE = /^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$/;

class App {
  constructor(api, user) {
    this.api = api;
    this.user = user;
    this.tally = new Tally();
    this.selected = { type: "", key: "" };
    this.scope = "";
    this.dirty = gathered(() => this.draw());
    this.board = new Board(byId("board"), (name) => this.select("cluster", name));
    this.lists = { objects: new ObjectList(this), names: new NameList(this) };
    this.tab = "objects";
    this.following = [];
    this.seen = []; // events observed by this page that no object records any longer
    const placed = (before, after) => {
      this.tally.changed(before, after);
      this.lists.objects.changed(before, after);
      this.dirty();
    };
    const named = (before, after) => {
      this.lists.names.changed(before, after);
      this.dirty();
    };
    this.clusters = new Store(clusterRecord, (before, after) => this.clusterChanged(before, after));
    this.placements = new Store(placementRecord, placed);
    this.clusterPlacements = new Store(placementRecord, placed);
    this.applications = new Store(applicationRecord, () => this.dirty());
    this.names = new Store(namesRecord, named);
  }

  start() {
    this.follow(this.api, CLUSTERS, this.clusters, "clusters");
    this.restart();
    this.openTab("objects");
    const ticking = setInterval(() => {
      if (this.api.closed) return clearInterval(ticking);
      this.detailed = null;
      this.podsOf = "";
      this.draw();
    }, TICK);
  }

  /** Watch the namespaced resources in all namespaces, or in the selected one. */
  restart() {
    this.scoped?.close();
    for (const store of [this.placements, this.clusterPlacements, this.applications, this.names]) store.clear();
    this.scoped = this.api.again();
    const within = this.scope ? `/namespaces/${this.scope}` : "";
    this.follow(this.scoped, `${GROUP}${within}/placements`, this.placements, "placements");
    if (!this.scope) this.follow(this.scoped, `${GROUP}/clusterplacements`, this.clusterPlacements, "cluster-wide placements");
    this.follow(this.scoped, `${GROUP}${within}/protectedapplications`, this.applications, "protected applications");
    this.follow(this.scoped, `${GROUP}${within}/dnsrecordsets`, this.names, "DNS names");
    this.dirty();
  }

  follow(api, path, store, what) {
    store.what = what;
    api.follow(path, {
      begin: () => store.begin(),
      items: (objects) => store.items(objects),
      end: () => { store.end(); this.dirty(); },
      change: (type, object) => store.change(type, object),
      state: (word, detail = "") => {
        store.state = word;
        store.detail = detail;
        this.dirty();
      },
    });
  }

  clusterChanged(before, after) {
    const name = (after ?? before).name;
    const note = (text, tone) => this.seen.unshift({ time: new Date().toISOString(), tone, text: `Cluster ${name} ${text}`, type: "cluster", key: name });
    if (before && after && before.health !== after.health) {
      announce(`Cluster ${name} is ${after.health}.`);
      this.seen.unshift(healthOf(before));
    }
    if (before && !after) announce(`Cluster ${name} has left.`), note("has left", "quiet");
    if (!before && this.clusters.whole) announce(`Cluster ${name} has joined.`), note("has joined", "good");
    this.seen.length = Math.min(this.seen.length, 200);
    this.dirty();
  }

  select(type, key) {
    const same = this.selected.type === type && this.selected.key === key;
    this.selected = same ? { type: "", key: "" } : { type, key };
    this.draw();
    byId("details").scrollTop = 0;
  }

  openTab(name) {
    this.tab = name;
    for (const tabName of ["objects", "names"]) {
      byId(`tab-${tabName}`).setAttribute("aria-selected", String(tabName === name));
      byId(`tab-${tabName}`).tabIndex = tabName === name ? 0 : -1;
    }
    byId("lists").setAttribute("aria-labelledby", `tab-${name}`);
    this.lists[name].open();
    this.draw();
  }

  object(key) {
    return this.placements.all.get(key) ?? this.clusterPlacements.all.get(key);
  }

  draw() {
    const { type, key } = this.selected;
    const clusters = [...this.clusters.all.values()];
    this.board.show(clusters, this.tally, type === "cluster" ? key : "", this.paint(), Boolean(this.scope));
    this.lists[this.tab].show(key);
    this.drawTroubles(clusters);
    this.drawStory(clusters);
    this.drawTotals(clusters);
    this.drawLive();
    this.drawDetails();
  }

  /** Return the cluster highlights for the selected object or DNS name. */
  paint() {
    const { type, key } = this.selected;
    if (type === "object" && this.object(key)) return this.lists.objects.paint(this.object(key));
    if (type === "name" && this.names.all.has(key)) return this.lists.names.paint(this.names.all.get(key));
    return null;
  }

  drawTroubles(clusters) {
    const names = [...this.names.all.values()];
    const { objects } = this.lists;
    const schedules = [...objects.schedules.values()].map((schedule) => objects.withState(schedule));
    const problems = troubles(clusters, [...objects.notable.values()], schedules, names, Date.now());
    this.trouble = problems.filter((problem) => problem.type === "object").length;
    const isKnown = this.clusters.whole && (this.placements.whole || this.placements.state === "forbidden");
    const shown = this.allTroubles ? problems : problems.slice(0, SHOWN_TROUBLES);
    const text = JSON.stringify([isKnown, shown, problems.length, this.selected, Math.floor(Date.now() / TICK)]);
    if (this.troubled === text) return;
    this.troubled = text;
    const more = problems.length - shown.length;
    fill(byId("troubles"),
      el("h2", {}, problems.length ? "Problems" : isKnown && clusters.length ? "No problems" : ""),
      problems.length ? el("ol", {}, shown.map((problem) => this.trouble_(problem))) : isKnown && clusters.length
        ? el("p", { class: "hint" }, `${many(clusters.length, "cluster")} ${clusters.length === 1 ? "is" : "are"} reachable, and all objects are placed as intended.`) : null,
      more > 0 ? el("button", { type: "button", onclick: () => { this.allTroubles = true; this.draw(); } }, `Show ${more.toLocaleString("en")} more`) : null);
  }

  trouble_(problem) {
    const isSelected = this.selected.type === problem.type && this.selected.key === problem.key;
    return el("li", { "data-tone": problem.tone },
      el("button", { type: "button", class: "trouble", "aria-pressed": String(isSelected), onclick: () => this.select(problem.type, problem.key) },
        el("span", { class: "title" }, foreign(problem.title, 400), problem.time ? el("time", { datetime: problem.time, title: problem.time }, since(problem.time, Date.now())) : null),
        problem.did ? el("span", { class: "did" }, foreign(problem.did)) : null,
        problem.todo ? el("span", { class: "todo" }, el("strong", {}, "Next step: "), foreign(problem.todo)) : null));
  }

  drawStory(clusters) {
    const placements = [...this.placements.all.values(), ...this.clusterPlacements.all.values()];
    const now = Date.now();
    const entries = story(clusters, placements, [...this.names.all.values()], this.seen, now);
    const text = JSON.stringify([entries, Math.floor(now / TICK)]);
    if (this.storied === text) return;
    this.storied = text;
    fill(byId("story"), el("h2", {}, "The last hour"),
      entries.length ? el("ol", {}, entries.map((entry) => el("li", { "data-tone": entry.tone },
        el("time", { datetime: entry.time, title: `${entry.time}, ${ago(entry.time, now)}` }, clock(entry.time)),
        entry.key ? el("button", { type: "button", class: "link", onclick: () => this.select(entry.type, entry.key) }, foreign(entry.text, 400)) : el("span", {}, foreign(entry.text, 400)))))
        : el("p", { class: "hint" }, "Nothing has changed."));
  }

  drawTotals(clusters) {
    const health = new Map();
    for (const cluster of clusters) health.set(cluster.health, (health.get(cluster.health) ?? 0) + 1);
    const { trouble } = this;
    const moving = [...this.lists.objects.notable.values()].filter((placement) => MOVING.has(stateNow(placement, Date.now()))).length;
    const objects = this.placements.all.size + this.clusterPlacements.all.size;
    const stale = this.lists.names.stale;
    fill(byId("totals"),
      el("li", {}, el("strong", {}, clusters.length.toLocaleString("en")), clusters.length === 1 ? " cluster" : " clusters",
        Object.keys(HEALTH).filter((level) => health.has(level)).map((level) =>
          el("span", { class: "pill", "data-tone": HEALTH[level].tone }, `${HEALTH[level].sign} ${health.get(level)} ${HEALTH[level].label}`))),
      el("li", {}, el("strong", {}, objects.toLocaleString("en")), objects === 1 ? " object" : " objects",
        trouble ? el("span", { class: "pill", "data-tone": "bad" }, `${trouble} failing`) : null,
        moving ? el("span", { class: "pill", "data-tone": "warn" }, `${moving} changing`) : null),
      el("li", {}, el("strong", {}, this.lists.names.count.toLocaleString("en")), this.lists.names.count === 1 ? " DNS name" : " DNS names",
        stale ? el("span", { class: "pill", "data-tone": "warn" }, `${stale} stale`) : null));
  }

  drawLive() {
    const stores = [this.clusters, this.placements, this.applications, this.names, ...(this.scope ? [] : [this.clusterPlacements])];
    const live = byId("live");
    const waiting = stores.find((store) => store.state === "waiting");
    const word = waiting ? "waiting" : stores.some((store) => store.state === "loading") ? "loading" : "live";
    const shown = { waiting: "Reconnecting", loading: "Loading", live: "Live" }[word];
    if (live.textContent !== shown) live.textContent = shown;
    live.dataset.tone = { waiting: "warn", loading: "quiet", live: "good" }[word];
    live.title = waiting ? waiting.detail : `signed in as ${this.user}`;
    const isolated = [...this.clusters.all.values()].some((cluster) => cluster.isolated);
    const deletions = [...this.clusters.all.values()].flatMap((cluster) => cluster.findings.filter((finding) => finding.type === "DeletionsWait"));
    const forbidden = stores.filter((store) => store.state === "forbidden");
    const notices = [
      isolated ? ["cut", "The federation appears to be cut off from its members. Eviction and DNS failover are suspended until they respond again."] : null,
      ...deletions.slice(0, 3).map((finding) => ["warn", finding.message]),
      ...forbidden.map((store) => ["quiet", `You may not read ${store.what}${this.scope ? ` in ${this.scope}` : ""}. ${store === this.clusters || this.scope ? "" : "Enter a namespace that you may read."}`]),
    ].filter(Boolean);
    const text = JSON.stringify(notices);
    if (this.noticed === text) return;
    this.noticed = text;
    fill(byId("notices"), notices.map(([tone, message]) => el("p", { "data-tone": tone }, foreign(message))));
  }

  drawDetails() {
    const { type, key } = this.selected;
    const root = byId("details");
    const health = (name) => this.clusters.all.get(name)?.health;
    const actions = {
      showCluster: (name) => this.select("cluster", name),
      showObjects: (name) => { byId("filter").value = name; this.openTab("objects"); },
    };
    const record = type === "cluster" ? this.clusters.all.get(key) : type === "object" ? this.object(key) : this.names.all.get(key);
    root.hidden = !type;
    const data = type === "object" && record ? this.lists.objects.dataOf(record) : null;
    const surroundings = JSON.stringify([this.healths(), data]);
    if (record && record === this.detailed && type !== "cluster" && this.surroundings === surroundings) return;
    this.detailed = record;
    this.surroundings = surroundings;
    if (!type) return;
    const focused = root.contains(document.activeElement) ? document.activeElement.textContent : null;
    const close = el("button", { type: "button", class: "close", "aria-label": "Close details", onclick: () => this.select("", "") }, "×");
    const content = !record
      ? el("p", { class: "hint" }, foreign(key), " no longer exists.")
      : type === "cluster" ? clusterDetails(record, this.tally.of(key), actions)
        : type === "object" ? objectDetails(record, health, this.pods(record), data, actions)
          : namesDetails(record, this.effectivePolicy(record), health, actions);
    const scrolled = root.scrollTop;
    fill(root, close, content);
    root.scrollTop = scrolled;
    if (focused !== null) ([...root.querySelectorAll("button")].find((button) => button.textContent === focused) ?? root).focus();
  }

  /** Return an application's Pods, fetched on selection and then periodically. Null until the first response. */
  pods(placement) {
    if (!placement.workload || !placement.namespace) return [];
    const again = this.podsOf !== placement.key;
    if (this.podsKey !== placement.key) this.podsFound = null;
    this.podsOf = this.podsKey = placement.key;
    if (again) {
      this.fetchPods(placement).then((fetched) => {
        if (this.podsKey !== placement.key) return;
        this.podsFound = fetched;
        this.detailed = null;
        this.dirty();
      });
    }
    return this.podsFound;
  }

  async fetchPods(placement) {
    const path = `/api/v1/namespaces/${encodeURIComponent(placement.namespace)}/pods?limit=500`;
    const pods = [];
    try {
      let next = "";
      for (let page = 0; page === 0 || (next && page < POD_PAGES); page += 1) {
        const answer = await this.api.request(next ? `${path}&continue=${encodeURIComponent(next)}` : path);
        pods.push(...(answer.items ?? []).filter((pod) => isOf(placement, pod)));
        next = answer.metadata?.continue ?? "";
      }
      return podRecords(pods);
    } catch (failure) {
      if (!(failure instanceof ApiError)) throw failure;
      return failure.code === 403 ? "you may not read them" : failure.message;
    }
  }

  /** Describe a Service's DNS policy, fetched on selection and again when its records change. */
  effectivePolicy(names) {
    const asked = `${names.key} ${names.version}`;
    if (this.asked !== asked) {
      this.asked = asked;
      this.answer = null;
      this.fetchPolicy(names).then((answer) => {
        if (this.asked !== asked) return;
        this.answer = answer;
        this.detailed = null;
        this.dirty();
      });
    }
    return this.answer;
  }

  async fetchPolicy({ namespace, name }) {
    const within = `namespaces/${encodeURIComponent(namespace)}`;
    try {
      const [service, own, all] = await Promise.all([
        this.api.request(`/api/v1/${within}/services/${encodeURIComponent(name)}`),
        this.api.request(`${GROUP}/${within}/dnspolicies`),
        this.api.request(`${GROUP}/clusterdnspolicies`),
      ]);
      return described(policyFor(service, own.items ?? [], all.items ?? []));
    } catch (failure) {
      if (!(failure instanceof ApiError)) throw failure;
      return { strategy: "", policy: failure.code === 403 ? "unknown: you may not read it" : `unknown: ${failure.message}` };
    }
  }

  healths() {
    return [...this.clusters.all.values()].map((cluster) => `${cluster.name} ${cluster.health}`).join();
  }
}

function announce(message) {
  byId("spoken").textContent = message;
}

let app = null;
const theme = new Theme("federation-board-theme");

function showTheme() {
  byId("theme").textContent = THEMES[theme.chosen];
  byId("theme").setAttribute("aria-label", `Colours: ${theme.chosen}`);
}

async function signIn(token, keep) {
  const api = new Api(token, () => signOut("The token is no longer accepted. Sign in again."));
  const review = { apiVersion: "authentication.k8s.io/v1", kind: "SelfSubjectReview" };
  const answer = await new Api(token).request("/apis/authentication.k8s.io/v1/selfsubjectreviews", { method: "POST", body: review });
  if (keep) sessionStorage.setItem(TOKEN, token);
  byId("sign-in").hidden = true;
  byId("app").hidden = false;
  app = new App(api, String(answer.status?.userInfo?.username ?? "?"));
  app.start();
}

function signOut(why = "") {
  app?.scoped?.close();
  app?.api.close();
  app = null;
  sessionStorage.removeItem(TOKEN);
  byId("token").value = "";
  byId("app").hidden = true;
  byId("sign-in").hidden = false;
  byId("sign-in-error").textContent = why;
  byId("token").focus();
}

function listen() {
  byId("sign-in-form").addEventListener("submit", async (event) => {
    event.preventDefault();
    const error = byId("sign-in-error");
    error.textContent = "";
    try {
      await signIn(byId("token").value.trim(), byId("keep").checked);
      byId("token").value = "";
      byId("board").focus();
    } catch (failure) {
      if (!(failure instanceof ApiError)) throw failure;
      error.textContent = failure.code === 401 ? "This token is not accepted." : `Cannot sign in: ${failure.message}`;
    }
  });
  byId("sign-out").addEventListener("click", () => signOut());
  byId("theme").addEventListener("click", () => {
    theme.next();
    showTheme();
  });
  byId("scope").addEventListener("change", (event) => {
    const wanted = event.target.value.trim();
    event.target.setCustomValidity(wanted && !NAMESPACE.test(wanted) ? "Not a valid namespace name" : "");
    if (!event.target.reportValidity() || !app || wanted === app.scope) return;
    app.scope = wanted;
    app.restart();
  });
  for (const name of ["objects", "names"]) byId(`tab-${name}`).addEventListener("click", () => app?.openTab(name));
  document.querySelector(".tabs").addEventListener("keydown", (event) => {
    if (event.key !== "ArrowLeft" && event.key !== "ArrowRight") return;
    const other = app?.tab === "objects" ? "names" : "objects";
    app?.openTab(other);
    byId(`tab-${other}`).focus();
  });
  const filtered = gathered(() => app?.lists[app.tab].filtered(), 80);
  for (const id of ["filter", "kinds", "states"]) byId(id).addEventListener("input", filtered);
  addEventListener("keydown", (event) => {
    if (event.key === "Escape" && app?.selected.type) app.select(app.selected.type, app.selected.key);
    if (event.key === "/" && !/^(INPUT|SELECT)$/.test(document.activeElement?.tagName ?? "")) {
      event.preventDefault();
      byId("filter").focus();
    }
  });
}

async function begin() {
  showTheme();
  listen();
  const token = sessionStorage.getItem(TOKEN);
  if (!token) return signOut();
  try {
    await signIn(token, true);
  } catch (failure) {
    if (!(failure instanceof ApiError)) throw failure;
    signOut(failure.code === 401 ? "The token is no longer accepted. Sign in again." : failure.message);
  }
}

await begin();
