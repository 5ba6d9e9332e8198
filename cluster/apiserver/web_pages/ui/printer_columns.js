// The columns that `kubectl get` prints for any kind, as provided by the API, including a CRD's printer columns.

import { path } from "./api.js";
import { plainRecord } from "./records.js";

const TABLE = "application/json;as=Table;g=meta.k8s.io;v=v1, application/json"; // an extension API server may not support tables
const PAGE = 500;
const KNOWN = /^(name|age|created at)$/i; // every table already has these columns

/** Return `{names, rows}`, where each row is a record with `cells`. `selector`: query parameters. */
export async function printed(api, kind, namespace, selector = "") {
  const rows = [];
  let columns = [];
  let next = "";
  do {
    const query = [`limit=${PAGE}`, selector, next && `continue=${encodeURIComponent(next)}`].filter(Boolean).join("&");
    const page = JSON.parse(await api.text(`${path(kind, namespace)}?${query}`, { accept: TABLE }));
    if (page.columnDefinitions?.length) columns = page.columnDefinitions.map((column, at) => ({ ...column, at })).filter((column) => !column.priority && !KNOWN.test(column.name));
    for (const row of page.rows ?? page.items?.map((object) => ({ object })) ?? []) {
      const cells = columns.map(({ at }) => String(row.cells[at] ?? "").replace(/^<(none|unset)>$/, ""));
      const record = plainRecord(kind.name)(row.object);
      rows.push({ ...record, cells, searched: `${record.searched} ${cells.join(" ").toLowerCase()}` });
    }
    next = page.metadata?.continue ?? "";
  } while (next);
  return { names: columns.map((column) => column.name), rows };
}
