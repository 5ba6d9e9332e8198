// Read Helm releases from their storage: one Secret per revision, with the status in its labels.

import { path } from "./api.js";
import { kindOf } from "./kinds.js";
import { NAMES_ONLY } from "./polling.js";

const MOST = 32 << 20; // maximum decompressed size of a release, in bytes
const STATES = { deployed: ["deployed", "good"], failed: ["failed", "bad"], superseded: ["superseded", "quiet"], uninstalled: ["uninstalled", "quiet"], uninstalling: ["deleting", "quiet"], unknown: ["unknown", "quiet"] };

/** Return each release's revisions, newest first, or null if the user cannot read Secrets. */
export async function releases(api, rights, namespace, name = "") {
  const secrets = kindOf("secrets");
  if (!(await rights.may("list", secrets, { namespace }))) return null;
  const selector = encodeURIComponent(`owner=helm,version,name${name && `=${name}`}`);
  const byRelease = new Map();
  for (const secret of (await api.items(`${path(secrets, namespace)}?labelSelector=${selector}`, NAMES_ONLY)).map(revision)) byRelease.set(secret.key, [...(byRelease.get(secret.key) ?? []), secret]);
  return [...byRelease.values()].map((all) => all.sort((a, b) => b.number - a.number));
}

function revision({ metadata }) {
  const { namespace, labels: { name, version, status } } = metadata;
  const [word, tone] = Object.hasOwn(STATES, status) ? STATES[status] : ["updating", "warn"];
  return { key: `${namespace}/${name}`, namespace, name, number: Number(version), secret: metadata.name, stored: `${metadata.uid} ${metadata.resourceVersion}`, created: metadata.creationTimestamp, state: { word, tone } };
}

/** A cache of revision contents. Each is fetched once, sequentially, because a Secret can be a megabyte. */
export class Contents {
  #known = new Map();

  /** Return `{chart, application, description, notes, values}`: undefined while loading, empty if unreadable. */
  of(revision) {
    return this.#known.get(revision.stored);
  }

  async read(api, rights, revisions, changed) {
    for (const unread of revisions.filter((candidate) => !this.#known.has(candidate.stored))) {
      const may = await rights.may("get", kindOf("secrets"), { namespace: unread.namespace });
      try {
        this.#known.set(unread.stored, may ? await opened(await api.request(path(kindOf("secrets"), unread.namespace, unread.secret))) : {});
      } catch (error) {
        if (error.code !== 404) throw error; // Helm keeps only ten revisions
      }
      changed();
    }
  }
}

/** Decode a release: gzipped JSON, base64-encoded by Helm and again by the Secret. The content is untrusted. */
async function opened(secret) {
  try {
    const packed = Uint8Array.from(atob(atob(secret.data.release)), (character) => character.charCodeAt(0));
    let size = 0;
    const bounded = new TransformStream({ transform: (part, next) => ((size += part.length) > MOST ? next.error(new RangeError()) : next.enqueue(part)) });
    const { chart: { metadata }, info, config } = await new Response(new Blob([packed]).stream().pipeThrough(new DecompressionStream("gzip")).pipeThrough(bounded)).json();
    return {
      chart: `${metadata.name} ${metadata.version}`, application: String(metadata.appVersion ?? ""), description: String(info.description ?? ""), notes: String(info.notes ?? ""),
      values: Object.keys(config ?? {}).length ? JSON.stringify(config, null, 2) : "",
    };
  } catch {
    return { isUnreadable: true };
  }
}
