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
    return (version?.resources ?? []).filter((resource) => resource.verbs.includes("list")).map((resource) => {
      const namespaced = resource.scope === "Namespaced";
      const name = group.metadata.name ?? "";
      const builtIn = kindOf(resource.resource);
      const address = builtIn && builtIn.group === name ? resource.resource : name ? `${resource.resource}.${version.version}.${name}${namespaced ? "" : "~"}` : resource.resource;
      const kind = resource.responseKind?.kind ?? resource.resource;
      return { key: address, name: kind, address, group: name || "core", isOwn: OWN.test(name), searched: `${kind} ${resource.resource} ${name}`.toLowerCase(), isKnown: Boolean(kindOf(address)) };
    });
  }).filter((resource) => resource.isKnown);
}

export function customPage(app, root, [, address]) {
  return address && kindOf(address) ? objectsOf(app, root, address) : allKinds(app, root);
}

function allKinds(app, root) {
  const listing = new Listing(app, root, t("nav.custom"));
  const table = new Table(t("nav.custom"), [
    { ...nameColumn((resource) => resource.group), label: t("column.kind"), value: (resource) => `${resource.isOwn} ${resource.name}` },
    { key: "group", label: "API", minor: true, wide: "minmax(0, 4fr)", value: (resource) => resource.group, cell: (resource) => foreign(resource.group, 253) },
  ], (resource) => `#/custom/${encodeURIComponent(resource.address)}`, { by: "name" });
  const draw = () => listing.show(el("h1", {}, t("nav.custom")), table, kinds.value ?? [], kinds);
  const kinds = new Polled(app, async (api) => (await Promise.all(["/apis", "/api"].map((prefix) => api.items(prefix, DISCOVERY)))).flatMap(kindsIn), draw);
  return { title: t("nav.custom"), draw, finds: () => table.top(), close: () => kinds.close() };
}

function objectsOf(app, root, address) {
  const kind = kindOf(address);
  const namespace = kind.namespaced ? app.scope : "";
  const listing = new Listing(app, root, kind.plural);
  let table = null;
  let made = null; // the columns that the table was built for

  const make = (names) => new Table(address, [
    nameColumn((row) => [row.namespace, ...row.cells].filter(Boolean).join(" · ")),
    ...(kind.namespaced ? [namespaceColumn()] : []),
    ...names.slice(0, COLUMNS).map((name, at) => ({ key: `printed-${at}`, label: foreign(name, 63), minor: true, spare: at >= ON_A_TABLET, wide: "minmax(0, 1.6fr)", value: (row) => row.cells[at], cell: (row) => foreign(row.cells[at], 300) })),
    ageColumn(),
  ], (row) => link(kind, row.namespace, row.name), { by: "name" });

  function draw() {
    const { names = [], rows = [] } = polled.value ?? {};
    if (String(names) !== made) [table, made] = [make(names), String(names)];
    listing.show(el("h1", {}, el("a", { href: "#/custom" }, t("nav.custom")), " / ", foreign(kind.plural, 253)), table, rows, polled);
  }

  const polled = new Polled(app, async (api) => (await app.rights.may("list", kind, { namespace }) ? printed(api, kind, namespace) : null), draw);
  return { title: kind.plural, draw, finds: () => table.top(), close: () => polled.close() };
}
