// The storage page: claims, their volumes, usage and backups, and the Pods that use them.

import { el, foreign } from "./dom.js";
import { Fullness } from "./volume_usage.js";
import { kindOf, link } from "./kinds.js";
import { Listing } from "./listing.js";
import { facts, meter, section } from "./components.js";
import { podList } from "./pod_list.js";
import { bytes } from "./quantities.js";
import { claimRecord, isLocal, lastBackup, survivalOf } from "./records.js";
import { stateOf } from "./states.js";
import { Table, ageColumn, nameColumn, namespaceColumn, stateColumn } from "./table.js";
import { percent, stamp, t } from "./i18n.js";

export function storagePage(app, root) {
  let users = new Map();
  const listing = new Listing(app, root, "PersistentVolumeClaims");
  const usedBy = (claim) => users.get(`${claim.namespace}/${claim.name}`) ?? [];
  const table = new Table(t("nav.storage"), [
    nameColumn((claim) => `${claim.namespace} · ${amount(claim, fullness.of(claim))}`),
    namespaceColumn(),
    stateColumn((claim) => stateOf(app.live, claim)),
    { key: "backup", label: t("claim.backup"), minor: true, wide: "104px", value: (claim) => backupOf(app.live, claim).time ?? "", cell: (claim) => backupText(backupOf(app.live, claim)) },
    { key: "size", label: t("column.size"), minor: true, wide: "minmax(150px, 2fr)", value: (claim) => -(fullness.of(claim)?.share ?? 0), cell: (claim) => share(claim, fullness.of(claim)) },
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

/** Return `{time, schedule}` of a claim's last scheduled backup, or `{key}` of a message. */
function backupOf(live, { namespace, name, created }) {
  if (!live.store("backupschedules").whole) return { key: "state.unknown" };
  return lastBackup({ namespace, name, creationTimestamp: created }, live.all("backupschedules").map(({ object }) => object)) ?? { key: "claim.noBackup" };
}

const backupText = ({ time, key }) => (time ? stamp(time) : t(key));

function amount(claim, full) {
  if (!full) return bytes(claim.size);
  return full.isShared ? t("claim.shared", { size: bytes(claim.size), share: percent(full.share) }) : `${bytes(full.used)} / ${bytes(claim.size)}`;
}

function share(claim, full) {
  return el("span", { class: "share" }, amount(claim, full), full ? meter(full.share, 1, amount(claim, full)) : null);
}

function survivalFacts(object, { isTemporary }) {
  const survival = survivalOf(object);
  if (!survival) return [[t("claim.nodeLoss"), isLocal(object) ? [t(isTemporary ? "claim.neverReplica" : "claim.noReplica")] : ""]];
  return [[t("claim.nodeLoss"), survival.message], [t("claim.copied"), stamp(survival.lastProbeTime)]];
}

export function claimFacts(app, object, fullness) {
  const { live } = app;
  const claim = claimRecord(object);
  const { namespace } = claim;
  const full = fullness.of(claim);
  const backup = backupOf(live, claim);
  const linked = (plural, name) => el("a", { href: link(kindOf(plural), namespace, name) }, foreign(name, 253));
  const retained = live.all("persistentvolumeclaims").filter((other) => other.isRetained && other.namespace === namespace && other.name.startsWith(`${claim.name}-before-`));
  return [
    claim.state.word === "deleting" ? el("p", { class: "warning" }, t("claim.deleting")) : null,
    section(t("summary.about"), facts([
      [t("column.size"), share(claim, full)],
      [t("claim.freeSpace"), full ? bytes(full.available) : ""],
      ["StorageClass", claim.className],
      [t("claim.backup"), backup.time ? [stamp(backup.time), " · ", linked("backupschedules", backup.schedule)] : [t(backup.key === "claim.noBackup" ? "claim.noBackupText" : backup.key)]],
      ...survivalFacts(object, claim),
      [t("claim.retainedBecause"), claim.retainedBecause],
      [t("claim.retained"), retained.map((other) => el("div", {}, linked("persistentvolumeclaims", other.name), " ", el("span", { class: "hint" }, foreign(other.retainedBecause, 600))))],
      [t("claim.modes"), claim.modes.join(", ")],
      [t("claim.volume"), claim.volume && linked("persistentvolumes", claim.volume)],
    ])),
    section(t("column.usedBy"), podList(live, (pod) => pod.namespace === namespace && pod.claims.includes(claim.name))),
  ];
}
