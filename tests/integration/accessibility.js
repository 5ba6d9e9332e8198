// An expression that lists a page's accessibility problems for low-vision and keyboard users. `accessibility.py` evaluates it.
(() => {
  const problems = [];
  const describe = (element) => `${element.tagName.toLowerCase()}.${element.className} ${JSON.stringify((element.textContent || element.value || '').trim().slice(0, 40))}`;
  const isSeen = (element) => element.checkVisibility({ opacityProperty: true, visibilityProperty: true }) && element.getBoundingClientRect().width > 1;

  // Contrast between text and its background.
  const [point] = [new OffscreenCanvas(1, 1).getContext('2d', { willReadFrequently: true })];
  const colour = (text) => {
    point.clearRect(0, 0, 1, 1);
    point.fillStyle = text;
    point.fillRect(0, 0, 1, 1);
    return [...point.getImageData(0, 0, 1, 1).data];
  };
  const behind = (element) => {
    const layers = [];
    for (let at = element; at; at = at.parentElement) {
      const layer = colour(getComputedStyle(at).backgroundColor);
      if (layer[3]) layers.push(layer);
      if (layer[3] === 255) break;
    }
    return layers.reverse().reduce((under, over) => under.map((value, at) => value + (over[at] - value) * over[3] / 255), [255, 255, 255]);
  };
  const light = (rgb) => rgb.slice(0, 3).map((channel) => channel / 255).map((channel) => (channel <= 0.04045 ? channel / 12.92 : ((channel + 0.055) / 1.055) ** 2.4))
    .reduce((sum, channel, at) => sum + channel * [0.2126, 0.7152, 0.0722][at], 0);
  const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  const checked = new Set();
  while (texts.nextNode()) {
    const element = texts.currentNode.parentElement;
    if (!texts.currentNode.data.trim() || checked.has(element) || !isSeen(element) || element.closest(':disabled, option')) continue;
    checked.add(element);
    const style = getComputedStyle(element);
    const [a, b] = [light(colour(style.color)), light(behind(element))].sort((x, y) => y - x);
    const size = parseFloat(style.fontSize);
    const least = size >= 24 || (size >= 18.6 && style.fontWeight >= 700) ? 3 : 4.5;
    const contrast = (a + 0.05) / (b + 0.05);
    if (contrast < least) problems.push(`contrast ${contrast.toFixed(2)}: ${describe(element)}`);
  }

  // Click targets need 24 pixels of size or spacing. Inline links are exempt.
  const isInText = (element) => element.matches('a') && getComputedStyle(element).display === 'inline' && element.parentElement.innerText.trim() !== element.innerText.trim();
  const targets = [...document.querySelectorAll('a[href], button, input, select, textarea, summary')].filter((element) => isSeen(element) && !isInText(element) && !element.matches('.covers'))
    .map((element) => [element, (element.closest('label') ?? element).getBoundingClientRect()]);
  for (const [element, box] of targets) {
    if (box.width >= 23.9 && box.height >= 23.9) continue;
    const [x, y] = [box.x + box.width / 2, box.y + box.height / 2];
    const near = targets.find(([other, its]) => other !== element && other.closest('nav') === element.closest('nav') && Math.hypot(Math.max(its.left - x, 0, x - its.right), Math.max(its.top - y, 0, y - its.bottom)) < 12);
    if (near) problems.push(`${Math.round(box.width)} x ${Math.round(box.height)} pixels, too close to ${describe(near[0])}: ${describe(element)}`);
  }

  // Structure: one title, no skipped heading levels, no positive tabindex, and valid references.
  const levels = [...document.querySelectorAll('h1, h2, h3, h4')].filter(isSeen).map((heading) => Number(heading.tagName[1]));
  if (levels.filter((level) => level === 1).length !== 1) problems.push(`titles: ${levels}`);
  levels.forEach((level, at) => { if (level > (levels[at - 1] ?? 0) + 1) problems.push(`headings: ${levels}`); });
  for (const element of document.querySelectorAll('[tabindex]')) if (element.tabIndex > 0) problems.push(`positive tabindex: ${describe(element)}`);
  const ids = [...document.querySelectorAll('[id]')].map((element) => element.id);
  if (new Set(ids).size !== ids.length) problems.push(`duplicate ids: ${ids.filter((id, at) => ids.indexOf(id) !== at)}`);
  for (const name of ['aria-labelledby', 'aria-describedby', 'aria-controls', 'aria-activedescendant']) {
    for (const element of document.querySelectorAll(`[${name}]`)) {
      if (element.getAttribute(name).split(' ').some((id) => !document.getElementById(id))) problems.push(`${name} has no target: ${describe(element)}`);
    }
  }
  return problems;
})()
