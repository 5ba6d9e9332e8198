// The storage page: claims, their volumes and usage, and the Pods that use them.

import { survivalState } from "./causes.js";
import { el, foreign } from "./dom.js";
import { Fullness } from "./volume_usage.js";
import { kindOf, link } from "./kinds.js";
import { Listing } from "./listing.js";
import { facts, mark, meter, section } from "./components.js";
import { podList } from "./pod_list.js";
import { stateNow } from "./problems.js";
import { bytes } from "./quantities.js";
import { claimRecord } from "./records.js";
import { Table, ageColumn, nameColumn, namespaceColumn, stateColumn } from "./table.js";
import { percent, stamp, t } from "./i18n.js";

export function storagePage(app, root) {
  let users = new Map();
  const listing = new Listing(app, root, "PersistentVolumeClaims");
  const usedBy = (claim) => users.get(`${claim.namespace}/${claim.name}`) ?? [];
  const table = new Table(t("nav.storage"), [
    nameColumn((claim) => `${claim.namespace} · ${amount(claim, fullness.of(claim))}`),
    namespaceColumn(),
    stateColumn((claim) => worse(stateNow(claim), fullness.of(claim)?.state)),
    { key: "size", label: t("column.size"), minor: true, wide: "minmax(170px, 2fr)", value: (claim) => -(fullness.of(claim)?.share ?? 0), cell: (claim) => share(claim, fullness.of(claim)) },
    { key: "class", label: "StorageClass", minor: true, spare: true, wide: "minmax(96px, 1.2fr)", value: (claim) => claim.className, cell: (claim) => foreign(claim.className, 253) },
    { key: "pods", label: t("column.usedBy"), minor: true, spare: true, wide: "minmax(0, 2fr)", value: (claim) => usedBy(claim).length, cell: (claim) => foreign(usedBy(claim).join(", "), 300) },
    { ...ageColumn(), spare: true },
  ], (claim) => link(kindOf("persistentvolumeclaims"), claim.namespace, claim.name), { by: "status" });

  function draw() {
    const store = app.live.store("persistentvolumeclaims");
    users = new Map();
    for (const pod of app.live.store("pods").all.values()) {
      for (const claim of pod.claims) users.set(`${pod.namespace}/${claim}`, [...(users.get(`${pod.namespace}/${claim}`) ?? []), pod.name]);
    }
    listing.show(el("h1", {}, t("nav.storage")), table, [...store.all.values()], store);
  }

  const fullness = new Fullness(app, { namespace: app.scope }, draw);
  return { title: t("nav.storage"), draw, finds: () => table.top(), close: () => fullness.close() };
}

const worse = (own, full) => (own.tone === "bad" ? own : full ?? own);

function amount(claim, full) {
  if (!full) return bytes(claim.size);
  return full.isShared ? t("claim.shared", { size: bytes(claim.size), share: percent(full.share) }) : `${bytes(full.used)} / ${bytes(claim.size)}`;
}

function share(claim, full) {
  return el("span", { class: "share" }, amount(claim, full), full ? meter(full.share, 1, amount(claim, full)) : null);
}

function survivalFacts({ survival, isLocal }) {
  if (!survival) return [[t("claim.nodeLoss"), isLocal ? t("claim.noReplica") : ""]];
  const state = survivalState(survival);
  return [
    [t("claim.nodeLoss"), [mark(state), " ", state.word === "unchecked" ? null : foreign(survival.message, 1200)]],
    [t("claim.copied"), stamp(survival.copied)],
  ];
}

export function claimFacts(app, object, fullness) {
  const claim = claimRecord(object);
  const full = fullness.of(claim);
  const users = [...app.live.store("pods").all.values()].filter((pod) => pod.namespace === claim.namespace && pod.claims.includes(claim.name));
  return [
    section(t("summary.about"), facts([
      [t("column.size"), share(claim, full)],
      [t("claim.freeSpace"), full ? [bytes(full.available), " ", full.state ? mark(full.state) : null] : ""],
      ["StorageClass", claim.className],
      ...survivalFacts(claim),
      [t("claim.modes"), claim.modes.join(", ")],
      [t("claim.volume"), claim.volume && el("a", { href: link(kindOf("persistentvolumes"), "-", claim.volume) }, foreign(claim.volume, 253))],
    ])),
    section(t("column.usedBy"), podList(users, app.live.measured())),
  ];
}
