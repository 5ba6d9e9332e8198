// The list of ConfigMaps and Secrets. Their data is fetched only when one is opened.

import { path } from "./api.js";
import { el } from "./dom.js";
import { kindOf, link } from "./kinds.js";
import { Listing } from "./listing.js";
import { NAMES_ONLY, Polled } from "./polling.js";
import { plainRecord } from "./records.js";
import { Table, ageColumn, nameColumn, namespaceColumn } from "./table.js";
import { t } from "./i18n.js";

const KINDS = ["configmaps", "secrets"];
const OF_SERVICE_ACCOUNTS = "kube-root-ca.crt";

export function configPage(app, root) {
  const listing = new Listing(app, root, "ConfigMaps, Secrets");
  const table = new Table(t("nav.config"), [
    nameColumn((record) => record.namespace),
    { key: "type", label: t("column.kind"), wide: "minmax(0, 1fr)", value: (record) => record.kind, cell: (record) => kindOf(record.kind).kind },
    namespaceColumn(),
    ageColumn(),
  ], (record) => link(kindOf(record.kind), record.namespace, record.name), { by: "name" });

  async function read(api) {
    const lists = await Promise.all(KINDS.map(kindOf).map(async (kind) => {
      if (!(await app.rights.may("list", kind, { namespace: app.scope }))) return null;
      return (await api.items(path(kind, app.scope), NAMES_ONLY)).map(plainRecord(kind.plural));
    }));
    return lists.some(Boolean) ? lists.flatMap((list) => list ?? []).filter((record) => record.name !== OF_SERVICE_ACCOUNTS) : null;
  }

  const draw = () => listing.show(el("h1", {}, t("nav.config")), table, names.value ?? [], names);
  const names = new Polled(app, read, draw);
  return { title: t("nav.config"), draw, finds: () => table.top(), close: () => names.close() };
}
