// DOM helpers. Data from objects always becomes text or an attribute value, never markup.

/**
 * Create an element: `el("p", {class: "hint", onclick: go}, "text", other)`. String children become text nodes; null and
 * undefined are skipped.
 */
export function el(tag, given = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(given)) {
    if (value === null || value === undefined || value === false) continue;
    if (name.startsWith("on")) element[name] = value;
    else element.setAttribute(name, value === true ? "" : String(value));
  }
  fill(element, ...children);
  return element;
}

export function fill(element, ...children) {
  const shown = children.flat(Infinity).filter((child) => child !== null && child !== undefined);
  element.replaceChildren(...shown);
  return element;
}

/** Wrap untrusted text, which may be right-to-left or very long, in a <bdi> element. */
export function foreign(text, limit = 2000) {
  const shown = String(text ?? "");
  const element = document.createElement("bdi");
  element.textContent = shown.length > limit ? `${shown.slice(0, limit)}…` : shown;
  return element;
}

/**
 * Update the children of `element` in place, preserving focus, selection, scroll position and user input. Elements are matched
 * by their `data-key`.
 */
export function update(element, ...children) {
  const wanted = children.flat(Infinity).filter((child) => child !== null && child !== undefined && child !== "");
  reconcile(element, wanted.map((child) => (child instanceof Node ? child : document.createTextNode(String(child)))));
  return element;
}

function reconcile(parent, wanted) {
  const keyed = new Map();
  for (const child of parent.children) if (child.dataset.key !== undefined) keyed.set(child.dataset.key, child);
  let at = parent.firstChild;
  for (const fresh of wanted) {
    const key = fresh.dataset?.key;
    const old = key === undefined ? at : keyed.get(key);
    if (old && old.nodeName === fresh.nodeName && old.dataset?.key === key) {
      if (old === at) at = at.nextSibling;
      else parent.insertBefore(old, at);
      become(old, fresh);
    } else {
      parent.insertBefore(fresh, at);
    }
  }
  while (at) {
    const next = at.nextSibling;
    at.remove();
    at = next;
  }
}

const HANDLERS = ["onclick", "onchange", "oninput", "onsubmit", "onkeydown", "ontoggle"];

function become(old, fresh) {
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== fresh.data) old.data = fresh.data;
    return;
  }
  for (const { name } of [...old.attributes]) if (!fresh.hasAttribute(name) && name !== "open" && name !== "style") old.removeAttribute(name);
  for (const { name, value } of fresh.attributes) if (old.getAttribute(name) !== value && name !== "style") old.setAttribute(name, value);
  for (const name of HANDLERS) if (old[name] !== fresh[name]) old[name] = fresh[name];
  if (fresh.style.cssText !== old.style.cssText) old.style.cssText = fresh.style.cssText;
  reconcile(old, [...fresh.childNodes]);
}

export function byId(id) {
  return document.getElementById(id);
}

/**
 * Return a function that batches calls to `work`. Browsers throttle hidden tabs further. Slow work runs less often, which keeps
 * typing and scrolling responsive.
 */
export function gathered(work, milliseconds = 60) {
  let waiting = false;
  let took = 0;
  return () => {
    if (waiting) return;
    waiting = true;
    setTimeout(() => {
      waiting = false;
      const began = performance.now();
      work();
      took = performance.now() - began;
    }, Math.max(milliseconds, 4 * took));
  };
}
