// Uses indentation to find the lines of a YAML or pretty-printed JSON spec that a warning refers to.

const indent = (line) => line.length - line.trimStart().length;
const empty = (line) => /^\s*(#.*)?$/.test(line) || /^\s*[[{\]}],?\s*$/.test(line);

const dashed = (line, at) => /^-(\s|$)/.test(line.slice(at));

// parts splits a JSON path: $.paths['/x'].get[0] becomes ["paths", "/x", "get", 0].
const parts = (path) => [...path.matchAll(/\.([^.[\]]+)|\['((?:[^'\\]|\\.)*)'\]|\[(\d+)\]/g)].map(([, plain, quoted, index]) => (index !== undefined ? Number(index) : plain ?? quoted.replace(/\\(.)/g, "$1")));

const named = (line, key) => [key, `"${key}"`, `'${key}'`, JSON.stringify(key)].some((name) => line.startsWith(name) && /^\s*:/.test(line.slice(name.length)));

// find returns the line of the deepest existing part of a path, or -1.
export function find(lines, path) {
  let from = 0, to = lines.length, found = -1;
  lines = [...lines];
  for (const part of parts(path)) {
    const first = lines.findIndex((line, i) => i >= from && i < to && !empty(line));
    if (first < 0) return found;
    const depth = indent(lines[first]);
    const item = dashed(lines[first], depth);
    let at = -1;
    for (let i = first, n = -1; i < to && at < 0; i++) {
      if (empty(lines[i]) && !(typeof part === "number" && indent(lines[i]) === depth && /^\s*[{[]/.test(lines[i])) || indent(lines[i]) !== depth) continue;
      if (typeof part === "number") {
        if (!item || dashed(lines[i], depth)) n++;
        if (n === part) at = i;
      } else if (named(lines[i].trimStart(), part)) {
        at = i;
      }
    }
    if (at < 0) return found;
    found = at;
    const next = lines.findIndex((line, i) => i > at && i < to && !/^\s*(#.*)?$/.test(line) && (indent(line) < depth || indent(line) === depth && !(typeof part === "string" && dashed(line, depth))));
    if (next >= 0) to = next;
    from = at + 1;
    if (typeof part === "number" && item) { // the item begins on the line of its dash
      lines[at] = lines[at].replace("-", " ");
      from = at;
    }
  }
  return found;
}

// readable returns a spec's lines, pretty-printing single-line JSON.
export function readable(text) {
  if (text.trim().includes("\n")) return text.split(/\r?\n/);
  try {
    return JSON.stringify(JSON.parse(text), null, 2).split("\n");
  } catch {
    return [text];
  }
}
