// Helm's releases, as it keeps them: a Secret for each revision, with labels that tell how it went.

import { kindOf, path } from "./kinds.js";
import { NAMES_ONLY } from "./polled.js";

const MOST = 32 << 20; // bytes of a release, unpacked
const STATES = { deployed: ["deployed", "good"], failed: ["failed", "bad"], superseded: ["superseded", "quiet"], uninstalled: ["uninstalled", "quiet"], uninstalling: ["deleting", "quiet"], unknown: ["unknown", "quiet"] };

/** Of each release its revisions, the newest first; null for who may not read Secrets. */
export async function releases(api, rights, namespace, name = "") {
  const secrets = kindOf("secrets");
  if (!(await rights.may("list", secrets, { namespace }))) return null;
  const selector = encodeURIComponent(`owner=helm,version,name${name && `=${name}`}`);
  const found = new Map();
  for (const one of (await api.items(`${path(secrets, namespace)}?labelSelector=${selector}`, NAMES_ONLY)).map(revision)) found.set(one.key, [...(found.get(one.key) ?? []), one]);
  return [...found.values()].map((all) => all.sort((a, b) => b.number - a.number));
}

function revision({ metadata }) {
  const { namespace, labels: { name, version, status } } = metadata;
  const [word, tone] = Object.hasOwn(STATES, status) ? STATES[status] : ["updating", "warn"];
  return { key: `${namespace}/${name}`, namespace, name, number: Number(version), secret: metadata.name, stored: `${metadata.uid} ${metadata.resourceVersion}`, created: metadata.creationTimestamp, state: { word, tone } };
}

/** What revisions hold. Each is fetched once, and one after the other: a Secret may have a megabyte. */
export class Contents {
  #known = new Map();

  /** `{chart, application, description, notes, values}`; undefined until it has been read, empty if it cannot be. */
  of(revision) {
    return this.#known.get(revision.stored);
  }

  async read(api, rights, revisions, changed) {
    for (const one of revisions.filter((each) => !this.#known.has(each.stored))) {
      const may = await rights.may("get", kindOf("secrets"), { namespace: one.namespace });
      try {
        this.#known.set(one.stored, may ? await opened(await api.request(path(kindOf("secrets"), one.namespace, one.secret))) : {});
      } catch (fault) {
        if (fault.code !== 404) throw fault; // Helm keeps ten
      }
      changed();
    }
  }
}

/** JSON, by gzip, in base64 of Helm's and again in that of every Secret. Anybody may have written anything there. */
async function opened(secret) {
  try {
    const packed = Uint8Array.from(atob(atob(secret.data.release)), (one) => one.charCodeAt(0));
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
