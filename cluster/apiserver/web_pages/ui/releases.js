// The read-only Helm pages: the list of releases, and one release with its workloads and history.

import { Data, copy } from "./data.js";
import { el, foreign, gathered, update } from "./dom.js";
import { Contents, releases } from "./helm.js";
import { WORKLOADS, kindOf, link } from "./kinds.js";
import { Listing, placeholder } from "./listing.js";
import { action, facts, mark, section } from "./components.js";
import { Polled } from "./polling.js";
import { judged, problemsOf, stateOf } from "./states.js";
import { Table, nameColumn, namespaceColumn, stateColumn } from "./table.js";
import { stamp, t } from "./i18n.js";

const NAME = /^[a-z0-9]([-a-z0-9.]{0,61}[a-z0-9])?$/;
const SHOWN = 10;

export function releasesPage(app, root, [, namespace, name]) {
  return name ? oneRelease(app, root, namespace, name) : allReleases(app, root);
}

function workloadsOf(live, { namespace, name }) {
  return WORKLOADS.flatMap((plural) => live.all(plural)).filter((workload) => workload.release === `${namespace}/${name}` && !workload.owner);
}

/** Return Helm's status, unless the release is deployed and a workload of it has a problem. */
function releaseState(live, release) {
  return release.state.word === "deployed" ? judged(live, release, workloadsOf(live, release).flatMap((workload) => problemsOf(live, workload))) : release.state;
}

/** Poll the releases, and load the contents of the revisions that `wanted` selects in the background. */
function followed(app, { namespace, name = "" }, wanted, draw) {
  const contents = new Contents();
  const polled = new Polled(app, async (api) => {
    const all = await releases(api, app.rights, namespace, name);
    polled.value = all;
    await contents.read(api, app.rights, (all ?? []).flatMap(wanted), gathered(draw));
    return all;
  }, draw);
  return [polled, (revision) => contents.of(revision) ?? {}];
}

function allReleases(app, root) {
  const listing = new Listing(app, root, "Secrets");
  const table = new Table("Helm", [
    nameColumn((release) => [release.chart, release.namespace].filter(Boolean).join(" · ")),
    namespaceColumn(),
    stateColumn((release) => releaseState(app.live, release)),
    { key: "chart", label: "Chart", minor: true, wide: "minmax(0, 2fr)", value: (release) => release.chart ?? "", cell: (release) => foreign(release.chart, 200) },
    { key: "application", label: t("helm.application"), minor: true, spare: true, wide: "minmax(0, 1.2fr)", cell: (release) => foreign(release.application, 100) },
    { key: "revision", label: t("helm.revision"), minor: true, spare: true, wide: "84px", end: true, value: (release) => release.number, cell: (release) => String(release.number) },
    { key: "age", label: t("summary.changed"), minor: true, wide: "104px", end: true, value: (release) => -Date.parse(release.created), cell: (release) => stamp(release.created) },
  ], (release) => `#/helm/${release.namespace}/${encodeURIComponent(release.name)}`, { by: "status" });

  function draw() {
    const all = (polled.value ?? []).map(([release]) => ({ ...release, ...held(release), searched: `${release.key} ${held(release).chart ?? ""}`.toLowerCase() }));
    listing.show(el("h1", {}, t("helm.title")), table, all, polled);
  }

  const [polled, held] = followed(app, { namespace: app.scope }, (all) => all[0], draw);
  return { title: t("helm.title"), draw, finds: () => table.top(), close: () => polled.close() };
}

function oneRelease(app, root, namespace, name) {
  const data = new Data(true, () => draw());
  const [polled, held] = followed(app, { namespace, name }, (all) => all.slice(0, SHOWN), draw);

  function draw() {
    const all = polled.value?.[0] ?? [];
    const [newest] = all;
    const head = el("header", { class: "object ruled" }, el("p", { class: "crumbs" }, "Helm", " · ", foreign(namespace, 63)), el("div", { class: "title" }, el("h1", {}, foreign(name, 253)), newest ? mark(releaseState(app.live, newest)) : null));
    if (!newest) {
      update(root, head, polled.state === "live" ? el("p", { class: "nothing" }, t("object.gone")) : placeholder(polled, "Secrets"));
      return;
    }
    const { chart, application, description, notes, values, isUnreadable } = held(newest);
    // Values and notes may contain passwords.
    const secrets = Object.entries({ values, notes }).filter(([, text]) => text).map(([key, text]) => data.entry(t(`helm.${key}`), text, new Blob([text]).size));
    update(root, head, el("div", { class: "summary" },
      section(t("summary.about"), isUnreadable ? el("p", { class: "nothing" }, t("helm.unreadable")) : null,
        facts([["Chart", chart], [t("helm.application"), application], [t("summary.changed"), [stamp(newest.created), " ", el("span", { class: "hint" }, foreign(description, 600))]]])),
      workloads(), section(t("revisions.title"), el("ol", { class: "revisions" }, all.slice(0, SHOWN).map(past))),
      secrets.length ? section(t("data.title"), el("ul", { class: "data" }, secrets)) : null));
  }

  function workloads() {
    const own = workloadsOf(app.live, { namespace, name });
    return own.length ? section(t("nav.workloads"), el("ul", { class: "ways" }, own.map((workload) => el("li", { "data-key": workload.key },
      el("a", { href: link(kindOf(workload.kind), workload.namespace, workload.name) }, foreign(workload.name, 253)), el("span", { class: "hint" }, kindOf(workload.kind).kind), mark(stateOf(app.live, workload)))))) : null;
  }

  function past(revision, at) {
    const { chart, description } = held(revision);
    const mayGoBack = at && revision.state.word !== "failed" && NAME.test(name) && Number.isInteger(revision.number); // the command is pasted into a shell
    return el("li", { "data-key": revision.number }, el("span", { class: "number" }, t("revisions.number", { n: revision.number })),
      el("span", {}, foreign(chart, 200), " ", el("span", { class: revision.state.tone === "bad" ? "error" : "hint" }, foreign(description, 400))), stamp(revision.created),
      mayGoBack ? action(t("helm.rollBack"), () => copy(`helm rollback -n ${revision.namespace} ${name} ${revision.number}`)) : mark(revision.state));
  }

  return { title: name, draw, close: () => polled.close() };
}
