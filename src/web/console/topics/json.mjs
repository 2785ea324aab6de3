// JSON as text. JSON.parse would round numbers, sort keys and drop repeated keys.

/**
 * The members of an object or array, in their order. A name is spelled as in the text, without its quotes.
 * Other values give undefined. @param {string} text valid JSON
 */
export function members(text) {
  const start = text.search(/\S/);
  if (text[start] !== '{' && text[start] !== '[') return undefined;
  /** @type {Member[]} */
  const list = [];
  /** @type {string | undefined} */
  let name;
  for (let at = start + 1, from = at, depth = 0; at < text.length && depth >= 0; at += 1) {
    const letter = text[at];
    if (letter === '"') for (at += 1; at < text.length && text[at] !== '"'; at += 1) at += Number(text[at] === '\\');
    else if (letter === '{' || letter === '[') depth += 1;
    else if (letter === '}' || letter === ']') depth -= 1;
    if (depth < 0 || (depth === 0 && (letter === ',' || letter === ':'))) {
      const piece = text.slice(from, at).trim();
      if (letter === ':') name = piece.slice(1, -1);
      else if (piece) list.push({ name: name ?? `${list.length}`, text: piece });
      from = at + 1;
    }
  }
  return { isArray: text[start] === '[', list };
}

/** JSON, or the beginning of it, without the spaces between its tokens. @param {string} text */
export const compact = (text) => text.replace(/("(?:[^"\\]|\\.)*"?)|\s+/gs, '$1');
