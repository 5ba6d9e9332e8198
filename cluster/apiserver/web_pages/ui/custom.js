// The list of all API resource kinds, and the objects of one kind.

import { el, foreign } from "./dom.js";
import { kindOf, link } from "./kinds.js";
import { Listing } from "./listing.js";
import { Polled } from "./polling.js";
import { printed } from "./printer_columns.js";
import { Table, ageColumn, nameColumn, namespaceColumn } from "./table.js";
import { t } from "./i18n.js";

const COLUMNS = 6; // maximum number of printer columns
const ON_A_TABLET = 2;
const DISCOVERY = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
const OWN = /(^|\.)k8s\.io$|^(apps|batch|autoscaling|policy|extensions|)$/;

/** Return the listable kinds as `[{name, kind, group, namespaced, isOwn}]`, custom kinds first. */
export function kindsIn(groups) {
  return groups.flatMap((group) => {
    const [version] = group.versions ?? [];
    return (version?.resources ?? []).filter((one) => one.verbs.includes("list")).map((one) => {
      const namespaced = one.scope === "Namespaced";
      const name = group.metadata.name ?? "";
      const found = kindOf(one.resource);
      const address = found && found.group === name ? one.resource : name ? `${one.resource}.${version.version}.${name}${namespaced ? "" : "~"}` : one.resource;
      const kind = one.responseKind?.kind ?? one.resource;
      return { key: address, name: kind, address, group: name || "core", isOwn: OWN.test(name), searched: `${kind} ${one.resource} ${name}`.toLowerCase(), isKnown: Boolean(kindOf(address)) };
    });
  }).filter((one) => one.isKnown);
}

export function customPage(app, root, [, address]) {
  return address && kindOf(address) ? objectsOf(app, root, address) : allKinds(app, root);
}

function allKinds(app, root) {
  const listing = new Listing(app, root, t("nav.custom"));
  const table = new Table(t("nav.custom"), [
    { ...nameColumn((one) => one.group), label: t("column.kind"), value: (one) => `${one.isOwn} ${one.name}` },
    { key: "group", label: "API", minor: true, wide: "minmax(0, 4fr)", value: (one) => one.group, cell: (one) => foreign(one.group, 253) },
  ], (one) => `#/custom/${encodeURIComponent(one.address)}`, { by: "name" });
  const draw = () => listing.show(el("h1", {}, t("nav.custom")), table, kinds.value ?? [], kinds);
  const kinds = new Polled(app, async (api) => (await Promise.all(["/apis", "/api"].map((one) => api.items(one, DISCOVERY)))).flatMap(kindsIn), draw);
  return { title: t("nav.custom"), draw, finds: () => table.top(), close: () => kinds.close() };
}

function objectsOf(app, root, address) {
  const kind = kindOf(address);
  const namespace = kind.namespaced ? app.scope : "";
  const listing = new Listing(app, root, kind.plural);
  let table = null;
  let made = null; // the columns that the table was built for

  const make = (names) => new Table(address, [
    nameColumn((one) => [one.namespace, ...one.cells].filter(Boolean).join(" · ")),
    ...(kind.namespaced ? [namespaceColumn()] : []),
    ...names.slice(0, COLUMNS).map((name, at) => ({ key: `printed-${at}`, label: foreign(name, 63), minor: true, spare: at >= ON_A_TABLET, wide: "minmax(0, 1.6fr)", value: (one) => one.cells[at], cell: (one) => foreign(one.cells[at], 300) })),
    ageColumn(),
  ], (one) => link(kind, one.namespace, one.name), { by: "name" });

  function draw() {
    const { names = [], rows = [] } = found.value ?? {};
    if (String(names) !== made) [table, made] = [make(names), String(names)];
    listing.show(el("h1", {}, el("a", { href: "#/custom" }, t("nav.custom")), " / ", foreign(kind.plural, 253)), table, rows, found);
  }

  const found = new Polled(app, async (api) => (await app.rights.may("list", kind, { namespace }) ? printed(api, kind, namespace) : null), draw);
  return { title: kind.plural, draw, finds: () => table.top(), close: () => found.close() };
}
