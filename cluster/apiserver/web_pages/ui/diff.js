// A line-by-line diff of two texts, and a merge of two edits. Pure.

const MOST = 4_000_000; // maximum table cells; longer texts are shown as a single change

/** Return the diff as `[{sign: " " | "-" | "+", text}]`. */
export function difference(before, after) {
  const [old, fresh] = [before.split("\n"), after.split("\n")];
  let start = 0;
  while (start < old.length && start < fresh.length && old[start] === fresh[start]) start += 1;
  let end = 0;
  while (end < old.length - start && end < fresh.length - start && old.at(-1 - end) === fresh.at(-1 - end)) end += 1;
  const same = (lines) => lines.map((text) => ({ sign: " ", text }));
  return [...same(old.slice(0, start)), ...middle(old.slice(start, old.length - end), fresh.slice(start, fresh.length - end)), ...same(end ? old.slice(-end) : [])];
}

function middle(old, fresh) {
  const all = [...old.map((text) => ({ sign: "-", text })), ...fresh.map((text) => ({ sign: "+", text }))];
  if (!old.length || !fresh.length || old.length * fresh.length > MOST) return all;
  const width = fresh.length + 1;
  const common = new Uint32Array((old.length + 1) * width); // longest common subsequence from each position
  for (let row = old.length - 1; row >= 0; row -= 1) {
    for (let column = fresh.length - 1; column >= 0; column -= 1) {
      common[row * width + column] = old[row] === fresh[column] ? common[(row + 1) * width + column + 1] + 1 : Math.max(common[(row + 1) * width + column], common[row * width + column + 1]);
    }
  }
  const result = [];
  let [row, column] = [0, 0];
  while (row < old.length || column < fresh.length) {
    if (row < old.length && column < fresh.length && old[row] === fresh[column]) {
      result.push({ sign: " ", text: old[row] });
      row += 1;
      column += 1;
    } else if (column >= fresh.length || (row < old.length && common[(row + 1) * width + column] >= common[row * width + column + 1])) {
      result.push({ sign: "-", text: old[row] });
      row += 1;
    } else {
      result.push({ sign: "+", text: fresh[column] });
      column += 1;
    }
  }
  return result;
}

/** Return the changes as `[{from, to, lines}]`: the lines that replace this range of `before`. */
function changes(before, after) {
  const found = [];
  let [at, open] = [0, null];
  for (const { sign, text } of difference(before, after)) {
    if (sign === " ") open = null;
    else if (!open) found.push(open = { from: at, to: at, lines: [] });
    if (sign === "+") open.lines.push(text);
    else at += 1;
    if (open) open.to = at;
  }
  return found;
}

/** Return `{text, hasConflicts}` with both edits of `base`. Where they change the same lines differently, `mine` is kept. */
export function merged(base, mine, theirs) {
  const own = changes(base, mine);
  const overlap = (a, b) => a.from === b.from || (a.from < b.to && b.from < a.to);
  const others = changes(base, theirs).filter((change) => !own.some((other) => JSON.stringify(other) === JSON.stringify(change)));
  const compatible = others.filter((change) => !own.some((other) => overlap(change, other)));
  const lines = base.split("\n");
  for (const change of [...own, ...compatible].sort((a, b) => b.from - a.from)) lines.splice(change.from, change.to - change.from, ...change.lines);
  return { text: lines.join("\n"), hasConflicts: compatible.length < others.length };
}

/** Return only the changed lines and their context. Null marks omitted lines. */
export function around(lines, context = 3) {
  const isNear = lines.map((_, at) => lines.slice(Math.max(0, at - context), at + context + 1).some((line) => line.sign !== " "));
  return lines.flatMap((line, at) => (isNear[at] ? [line] : at === 0 || isNear[at - 1] ? [null] : []));
}
