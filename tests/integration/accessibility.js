// An expression that lists a page's accessibility problems for low-vision and keyboard users. `accessibility.py` evaluates it.
(() => {
  const found = [];
  const describe = (one) => `${one.tagName.toLowerCase()}.${one.className} ${JSON.stringify((one.textContent || one.value || '').trim().slice(0, 40))}`;
  const isSeen = (one) => one.checkVisibility({ opacityProperty: true, visibilityProperty: true }) && one.getBoundingClientRect().width > 1;

  // Contrast between text and its background.
  const [point] = [new OffscreenCanvas(1, 1).getContext('2d', { willReadFrequently: true })];
  const colour = (text) => {
    point.clearRect(0, 0, 1, 1);
    point.fillStyle = text;
    point.fillRect(0, 0, 1, 1);
    return [...point.getImageData(0, 0, 1, 1).data];
  };
  const behind = (one) => {
    const layers = [];
    for (let at = one; at; at = at.parentElement) {
      const layer = colour(getComputedStyle(at).backgroundColor);
      if (layer[3]) layers.push(layer);
      if (layer[3] === 255) break;
    }
    return layers.reverse().reduce((under, over) => under.map((value, at) => value + (over[at] - value) * over[3] / 255), [255, 255, 255]);
  };
  const light = (rgb) => rgb.slice(0, 3).map((one) => one / 255).map((one) => (one <= 0.04045 ? one / 12.92 : ((one + 0.055) / 1.055) ** 2.4))
    .reduce((sum, one, at) => sum + one * [0.2126, 0.7152, 0.0722][at], 0);
  const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  const checked = new Set();
  while (texts.nextNode()) {
    const one = texts.currentNode.parentElement;
    if (!texts.currentNode.data.trim() || checked.has(one) || !isSeen(one) || one.closest(':disabled, option')) continue;
    checked.add(one);
    const style = getComputedStyle(one);
    const [a, b] = [light(colour(style.color)), light(behind(one))].sort((x, y) => y - x);
    const size = parseFloat(style.fontSize);
    const least = size >= 24 || (size >= 18.6 && style.fontWeight >= 700) ? 3 : 4.5;
    const contrast = (a + 0.05) / (b + 0.05);
    if (contrast < least) found.push(`contrast ${contrast.toFixed(2)}: ${describe(one)}`);
  }

  // Click targets need 24 pixels of size or spacing. Inline links are exempt.
  const isInText = (one) => one.matches('a') && getComputedStyle(one).display === 'inline' && one.parentElement.innerText.trim() !== one.innerText.trim();
  const targets = [...document.querySelectorAll('a[href], button, input, select, textarea, summary')].filter((one) => isSeen(one) && !isInText(one) && !one.matches('.covers'))
    .map((one) => [one, (one.closest('label') ?? one).getBoundingClientRect()]);
  for (const [one, box] of targets) {
    if (box.width >= 23.9 && box.height >= 23.9) continue;
    const [x, y] = [box.x + box.width / 2, box.y + box.height / 2];
    const near = targets.find(([other, its]) => other !== one && other.closest('nav') === one.closest('nav') && Math.hypot(Math.max(its.left - x, 0, x - its.right), Math.max(its.top - y, 0, y - its.bottom)) < 12);
    if (near) found.push(`${Math.round(box.width)} x ${Math.round(box.height)} pixels, too close to ${describe(near[0])}: ${describe(one)}`);
  }

  // Structure: one title, no skipped heading levels, no positive tabindex, and valid references.
  const levels = [...document.querySelectorAll('h1, h2, h3, h4')].filter(isSeen).map((one) => Number(one.tagName[1]));
  if (levels.filter((one) => one === 1).length !== 1) found.push(`titles: ${levels}`);
  levels.forEach((one, at) => { if (one > (levels[at - 1] ?? 0) + 1) found.push(`headings: ${levels}`); });
  for (const one of document.querySelectorAll('[tabindex]')) if (one.tabIndex > 0) found.push(`positive tabindex: ${describe(one)}`);
  const ids = [...document.querySelectorAll('[id]')].map((one) => one.id);
  if (new Set(ids).size !== ids.length) found.push(`duplicate ids: ${ids.filter((one, at) => ids.indexOf(one) !== at)}`);
  for (const name of ['aria-labelledby', 'aria-describedby', 'aria-controls', 'aria-activedescendant']) {
    for (const one of document.querySelectorAll(`[${name}]`)) {
      if (one.getAttribute(name).split(' ').some((id) => !document.getElementById(id))) found.push(`${name} has no target: ${describe(one)}`);
    }
  }
  return found;
})()
