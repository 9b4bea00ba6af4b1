import { el } from "./dom.js";
import { find, readable } from "./excerpt.js";

// changes shows a diff, with the old value on the left.
export function changes(list, was, is, truncated) {
  if (list.length === 0) return el("p", {}, "There is no difference.");
  const text = (value) => (value === undefined ? "(not there)" : typeof value === "string" ? value : JSON.stringify(value, null, 2));
  return el("div", {}, list.map((c) => el("div", { class: "diff" }, el("h3", {}, el("code", {}, c.path || "(all of it)")),
    el("pre", { class: c[was] === undefined ? "" : "was", "aria-label": "before" }, "− ", text(c[was])),
    el("pre", { class: c[is] === undefined ? "" : "is", "aria-label": "after" }, "+ ", text(c[is])))),
    truncated && el("p", { class: "warn" }, "There are more differences than are shown."));
}

// waiting lists the nodes that don't serve a deploy yet.
export const waiting = (saved) => (saved.pending?.length ? ` ${saved.pending.join(", ")} did not confirm yet that ${saved.pending.length === 1 ? "it serves" : "they serve"} it.` : "");

// told renders warnings or errors, each with an excerpt from the spec.
export function told(list, document) {
  const lines = readable(document);
  return el("ul", { class: "told" }, list.map((p) => {
    const at = p.path?.startsWith("$") ? find(lines, p.path) : -1;
    return el("li", {}, p.path && el("code", {}, p.path), " ", p.message,
      at >= 0 && el("pre", { "aria-label": "the document there" }, lines.slice(Math.max(0, at - 1), at + 3).map((line, i) => {
        const n = Math.max(0, at - 1) + i;
        return el("div", { class: n === at ? "here" : "" }, `${String(n + 1).padStart(4)}  ${line.slice(0, 200)}`);
      })));
  }));
}
