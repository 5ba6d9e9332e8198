// The dashboard: watches the API, and draws what it has and the current selection.

import { ago, clock, since } from "./ages.js";
import { Board } from "./board.js";
import { now } from "./clock.js";
import { Connection } from "./connection.js";
import { clusterDetails, namesDetails, objectDetails } from "./details.js";
import { byId, el, fill, foreign, gathered, update } from "./dom.js";
import { KINDS } from "./kinds.js";
import { NameList, ObjectList } from "./lists.js";
import { Lookup, fetchPods, fetchPolicy } from "./lookups.js";
import { Rights } from "./permissions.js";
import { ProblemList } from "./problem_list.js";
import { ProblemView } from "./problem_view.js";
import { MOVING, TROUBLE, applicationRecord, clusterRecord, namesRecord, operationRecord, placementRecord } from "./records.js";
import { Store } from "./store.js";
import { story } from "./story.js";
import { Tally } from "./tally.js";
import { HEALTH } from "./words.js";

const SHOWN_PROBLEMS = 6;
const TICK = 15_000; // ms between redraws; ages are shown in minutes
const NOT_CHECKED = new Set(["doubt.never", "doubt.stale"]);

export class App {
  constructor(api, user) {
    this.api = api;
    this.user = user;
    this.rights = new Rights(api);
    this.tally = new Tally();
    this.selected = { type: "", key: "" };
    this.dirty = gathered(() => api.closed || this.draw());
    this.board = new Board(byId("board"), (name) => this.select("cluster", name));
    this.lists = { objects: new ObjectList(this), names: new NameList(this) };
    this.lookups = { pods: new Lookup(this.dirty), policy: new Lookup(this.dirty) };
    this.view = new ProblemView({
      link: (reference, text) => this.link(this.find(reference), text),
      stamp: (time) => el("time", { datetime: time, title: time }, since(time, now())),
    });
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
    this.applications = new Store(applicationRecord, this.dirty);
    this.operations = new Store(operationRecord, this.dirty);
    this.names = new Store(namesRecord, named);
  }

  start() {
    this.connection = new Connection(this.api, () => this.stores.some((store) => store.state === "waiting"), this.dirty);
    this.clusters.follow(this.api, this.rights, KINDS.clusters, {}, this.dirty);
    this.watch("");
    this.openTab("objects");
    this.ticking = setInterval(() => {
      this.lookups.pods.expire();
      this.draw();
    }, TICK);
  }

  close() {
    clearInterval(this.ticking);
    this.scoped.close();
    this.api.close();
  }

  /** Watch the namespaced kinds in one namespace, or in all. */
  watch(namespace) {
    this.scope = namespace;
    this.scoped?.close();
    this.scoped = this.api.again();
    const kinds = Object.keys(KINDS).filter((name) => name !== "clusters");
    for (const name of kinds) this[name].clear();
    this.watched = ["clusters", ...kinds.filter((name) => KINDS[name].namespaced || !namespace)];
    for (const name of this.watched.slice(1)) this[name].follow(this.scoped, this.rights, KINDS[name], { namespace }, this.dirty);
    this.problems = new ProblemList(this.scoped, this.rights, this.connection, namespace, this.dirty);
    this.dirty();
  }

  get stores() {
    return [...this.watched.map((name) => this[name]), ...this.problems.stores];
  }

  clusterChanged(before, after) {
    const name = (after ?? before).name;
    const note = (text, tone) => {
      announce(`Cluster ${name} ${text}.`);
      this.seen = [{ time: new Date(now()).toISOString(), tone, text: `Cluster ${name} ${text}`, type: "cluster", key: name }, ...this.seen.slice(0, 200)];
    };
    if (before && after && before.health !== after.health) announce(`Cluster ${name} is ${after.health}.`);
    if (!after && this.clusters.state !== "forbidden") note("has left", "quiet");
    if (!before && this.clusters.whole) note("has joined", "good");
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

  /** Return the `{type, key}` that selects what a problem is about, or an empty object. */
  find({ kind, namespace = "", name }) {
    if (kind === "Cluster" && !namespace) return this.clusters.all.has(name) ? { type: "cluster", key: name } : {};
    const key = this.lists.objects.keyOf({ kind, namespace, name });
    return key ? { type: "object", key } : {};
  }

  link({ type, key }, text) {
    return key ? el("button", { type: "button", class: "link", onclick: () => this.select(type, key) }, text) : text;
  }

  draw() {
    const { type, key } = this.selected;
    const clusters = [...this.clusters.all.values()];
    const { isKnown } = this.problems;
    byId("app").classList.toggle("unknown", !isKnown);
    this.board.show(clusters, this.tally, type === "cluster" ? key : "", this.paint(), { scoped: Boolean(this.scope), isWhole: this.clusters.whole, isKnown });
    this.lists[this.tab].show(key);
    this.drawProblems();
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

  drawProblems() {
    const { groups, verdict, doubts } = this.problems;
    const shown = this.allProblems ? groups : groups.slice(0, SHOWN_PROBLEMS);
    const more = groups.length - shown.length;
    update(byId("problems"),
      el("h2", { "data-tone": verdict.tone }, this.view.say(verdict)), this.view.doubts(doubts), this.view.groups(shown),
      more ? el("button", { type: "button", onclick: () => { this.allProblems = true; this.draw(); } }, `Show ${more.toLocaleString("en")} more`) : null);
  }

  drawStory(clusters) {
    const [placements, wide, names, operations] = [this.placements, this.clusterPlacements, this.names, this.operations].map((store) => [...store.all.values()]);
    const entries = story({ clusters, placements: [...placements, ...wide], names, operations, seen: this.seen }, now());
    update(byId("story"), el("h2", {}, "The last hour"),
      entries.length ? el("ol", {}, entries.map((entry) => el("li", { "data-tone": entry.tone },
        el("time", { datetime: entry.time, title: `${entry.time}, ${ago(entry.time, now())}` }, clock(entry.time)),
        el("span", {}, this.link(entry, foreign(entry.text, 400))))))
        : el("p", { class: "hint" }, this.problems.isKnown ? "Nothing has changed." : "Nothing is known to have changed."));
  }

  drawTotals(clusters) {
    const pill = (tone, count, words) => (count ? el("span", { class: "pill", "data-tone": tone }, words) : null);
    const total = (count, noun, ...pills) => el("li", {}, el("strong", {}, count.toLocaleString("en")), ` ${noun}${count === 1 ? "" : "s"}`, pills);
    const health = Map.groupBy(clusters, (cluster) => cluster.health);
    const notable = [...this.lists.objects.notable.values()];
    const troubled = (tone) => this.problems.all.filter((problem) => problem.tone === tone && problem.about).map((problem) => this.find(problem.about)).filter(({ type }) => type === "object").map(({ key }) => key);
    const failing = new Set([...troubled("bad"), ...notable.filter(({ state }) => TROUBLE.has(state)).map(({ key }) => key)]);
    const atRisk = new Set(troubled("warn").filter((key) => !failing.has(key)));
    const moving = notable.filter(({ key, state }) => MOVING.has(state) && !failing.has(key) && !atRisk.has(key)).length;
    const { count, stale } = this.lists.names;
    fill(byId("totals"),
      this.clusters.state === "forbidden" ? null : total(clusters.length, "cluster",
        Object.entries(HEALTH).map(([level, { tone, sign, label }]) => pill(tone, health.get(level)?.length, `${sign} ${health.get(level)?.length} ${label}`))),
      total(this.placements.all.size + this.clusterPlacements.all.size, "object",
        pill("bad", failing.size, `${failing.size} failing`), pill("warn", atRisk.size, `${atRisk.size} with warnings`), pill("warn", moving, `${moving} changing`)),
      total(count, "DNS name", pill("warn", stale, `${stale} stale`)));
  }

  drawLive() {
    const { staleSince } = this.connection;
    const waiting = this.stores.find((store) => store.state === "waiting");
    const isUnchecked = NOT_CHECKED.has(this.problems.unknown?.key);
    const isLoading = this.stores.some((store) => store.state === "loading");
    const [word, tone] = waiting || staleSince ? ["Reconnecting", "warn"] : isLoading ? ["Loading", "quiet"] : isUnchecked ? ["Not current", "bad"] : ["Live", "good"];
    update(byId("live"), word).dataset.tone = tone;
    byId("live").title = waiting ? waiting.detail : `signed in as ${this.user}`;
    const forbidden = this.watched.filter((name) => this[name].state === "forbidden");
    const advice = this.scope || !forbidden.some((name) => KINDS[name].namespaced) ? "" : " Enter a namespace that you may read.";
    const notices = [
      staleSince && ["bad", `The API server does not respond. This page was last updated at ${new Date(staleSince).toLocaleTimeString("en-GB")}.`],
      isUnchecked && ["bad", "The controller manager is not checking the federation. Nothing fails over without it, and this page shows the last known state."],
      forbidden.length && ["quiet", `You may not read ${forbidden.map((name) => KINDS[name].words).join(", ")}.${advice}`],
    ].filter(Boolean);
    update(byId("notices"), notices.map(([level, message]) => el("p", { "data-tone": level }, message)));
  }

  drawDetails() {
    const { type, key } = this.selected;
    const root = byId("details");
    root.hidden = !type;
    if (!type) return;
    const record = type === "cluster" ? this.clusters.all.get(key) : type === "object" ? this.object(key) : this.names.all.get(key);
    const close = el("button", { type: "button", class: "close", "aria-label": "Close details", onclick: () => this.select("", "") }, "×");
    update(root, close, [record ? this.details(type, record) : el("p", { class: "hint" }, foreign(key), " no longer exists.")]);
  }

  details(type, record) {
    const page = {
      isKnown: this.problems.isKnown,
      healthOf: (name) => this.clusters.all.get(name)?.health,
      showCluster: (name) => this.select("cluster", name),
      showObjects: (name) => { byId("filter").value = name; this.openTab("objects"); },
      showProblems: (problems) => this.view.groups(problems.map((problem) => ({ problem }))),
    };
    if (type === "cluster") return clusterDetails(record, this.tally.of(record.key), this.problems.about({ kind: "Cluster", name: record.name }), page);
    if (type === "name") return namesDetails(record, this.lookups.policy.of(`${record.key} ${record.version}`, () => fetchPolicy(this.api, record.owner)), this.problems.about(record.owner), page);
    const pods = record.workload && record.namespace ? this.lookups.pods.of(record.key, () => fetchPods(this.api, record)) : [];
    return objectDetails(this.lists.objects.shown(record), pods, page);
  }
}

function announce(message) {
  byId("spoken").textContent = message;
}
