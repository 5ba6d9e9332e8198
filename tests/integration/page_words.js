// An expression that lists UI strings that are clipped or untranslated. `web_page.py` evaluates it. Object data in <bdi> or
// <pre> is skipped: it can be in any language and may end in "…".
(async () => {
  const { byKind } = await import('./kinds.js');
  const words = new Set();
  const isName = (word) => byKind(word) || byKind(word.replace(/s$/, '')) || ['Helm', 'Chart', 'IngressClass', 'KiB', 'MiB', 'GiB', 'TiB', 'Mi', 'Gi'].includes(word);
  const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  while (texts.nextNode()) {
    const { parentElement: element, data } = texts.currentNode;
    if (!data.trim() || element.closest('bdi, pre, code, option, .log, .unseen, .skip') || !element.checkVisibility()) continue;
    if (document.documentElement.lang !== 'en') {
      for (const word of data.match(/\b[A-Z][a-z][A-Za-z]*/g) ?? []) if (!isName(word)) words.add(`not translated: ${word}`);
    }
    const range = document.createRange();
    range.selectNode(texts.currentNode);
    const { right } = range.getBoundingClientRect();
    for (let at = element; at; at = at.parentElement) {
      if (getComputedStyle(at).overflowX !== 'visible' && right > at.getBoundingClientRect().right + 1) words.add(`cut off: ${data}`);
    }
  }
  return [...words];
})()
