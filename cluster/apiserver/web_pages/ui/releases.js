// The read-only Helm pages: the list of releases, and one release with its workloads and history.

import { Data, copy } from "./data.js";
import { el, foreign, gathered, update } from "./dom.js";
import { Contents, releases } from "./helm.js";
import { WORKLOADS, kindOf, link } from "./kinds.js";
import { Listing, placeholder } from "./listing.js";
import { action, facts, mark, section } from "./components.js";
import { Polled } from "./polling.js";
import { Table, nameColumn, namespaceColumn, stateColumn } from "./table.js";
import { stamp, t } from "./i18n.js";

const NAME = /^[a-z0-9]([-a-z0-9.]{0,61}[a-z0-9])?$/;
const SHOWN = 10;

export function releasesPage(app, root, [, namespace, name]) {
  return name ? oneRelease(app, root, namespace, name) : allReleases(app, root);
}

/** Poll the releases, and load the contents of the revisions that `wanted` selects in the background. */
function followed(app, { namespace, name = "" }, wanted, draw) {
  const contents = new Contents();
  const found = new Polled(app, async (api) => {
    const all = await releases(api, app.rights, namespace, name);
    found.value = all;
    await contents.read(api, app.rights, (all ?? []).flatMap(wanted), gathered(draw));
    return all;
  }, draw);
  return [found, (revision) => contents.of(revision) ?? {}];
}

function allReleases(app, root) {
  const listing = new Listing(app, root, "Secrets");
  const table = new Table("Helm", [
    nameColumn((one) => [one.chart, one.namespace].filter(Boolean).join(" · ")),
    namespaceColumn(),
    stateColumn((one) => one.state),
    { key: "chart", label: "Chart", minor: true, wide: "minmax(0, 2fr)", value: (one) => one.chart ?? "", cell: (one) => foreign(one.chart, 200) },
    { key: "application", label: t("helm.application"), minor: true, spare: true, wide: "minmax(0, 1.2fr)", cell: (one) => foreign(one.application, 100) },
    { key: "revision", label: t("helm.revision"), minor: true, spare: true, wide: "84px", end: true, value: (one) => one.number, cell: (one) => String(one.number) },
    { key: "age", label: t("summary.changed"), minor: true, wide: "104px", end: true, value: (one) => -Date.parse(one.created), cell: (one) => stamp(one.created) },
  ], (one) => `#/helm/${one.namespace}/${encodeURIComponent(one.name)}`, { by: "status" });

  function draw() {
    const all = (found.value ?? []).map(([one]) => ({ ...one, ...held(one), searched: `${one.key} ${held(one).chart ?? ""}`.toLowerCase() }));
    listing.show(el("h1", {}, t("helm.title")), table, all, found);
  }

  const [found, held] = followed(app, { namespace: app.scope }, (all) => all[0], draw);
  return { title: t("helm.title"), draw, finds: () => table.top(), close: () => found.close() };
}

function oneRelease(app, root, namespace, name) {
  const data = new Data(true, () => draw());
  const [found, held] = followed(app, { namespace, name }, (all) => all.slice(0, SHOWN), draw);

  function draw() {
    const all = found.value?.[0] ?? [];
    const [newest] = all;
    const head = el("header", { class: "object ruled" }, el("p", { class: "crumbs" }, "Helm", " · ", foreign(namespace, 63)), el("div", { class: "title" }, el("h1", {}, foreign(name, 253)), newest ? mark(newest.state) : null));
    if (!newest) {
      update(root, head, found.state === "live" ? el("p", { class: "nothing" }, t("object.gone")) : placeholder(found, "Secrets"));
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
    const own = WORKLOADS.flatMap((one) => [...app.live.store(one).all.values()]).filter((one) => one.release === `${namespace}/${name}` && !one.owner);
    return own.length ? section(t("nav.workloads"), el("ul", { class: "ways" }, own.map((one) => el("li", { "data-key": one.key },
      el("a", { href: link(kindOf(one.kind), one.namespace, one.name) }, foreign(one.name, 253)), el("span", { class: "hint" }, kindOf(one.kind).kind), mark(one.state))))) : null;
  }

  function past(one, at) {
    const { chart, description } = held(one);
    const mayGoBack = at && one.state.word !== "failed" && NAME.test(name) && Number.isInteger(one.number); // the command is pasted into a shell
    return el("li", { "data-key": one.number }, el("span", { class: "number" }, t("revisions.number", { n: one.number })),
      el("span", {}, foreign(chart, 200), " ", el("span", { class: one.state.tone === "bad" ? "error" : "hint" }, foreign(description, 400))), stamp(one.created),
      mayGoBack ? action(t("helm.rollBack"), () => copy(`helm rollback -n ${one.namespace} ${name} ${one.number}`)) : mark(one.state));
  }

  return { title: name, draw, close: () => found.close() };
}
