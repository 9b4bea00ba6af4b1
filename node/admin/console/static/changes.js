import { el } from "./dom.js";
import { find, readable } from "./excerpt.js";

// changes shows a diff, with the old value on the left.
export function changes(list, was, is, truncated) {
  if (list.length === 0) return el("p", {}, "There are no differences.");
  const text = (value) => (value === undefined ? "(not set)" : typeof value === "string" ? value : JSON.stringify(value, null, 2));
  return el("div", {}, list.map((c) => el("div", { class: "diff" }, el("h3", {}, el("code", {}, c.path || "(entire configuration)")),
    el("pre", { class: c[was] === undefined ? "" : "was", "aria-label": "before" }, "− ", text(c[was])),
    el("pre", { class: c[is] === undefined ? "" : "is", "aria-label": "after" }, "+ ", text(c[is])))),
    truncated && el("p", { class: "warn" }, "The list of differences is truncated."));
}

// waiting lists the nodes that have not confirmed a change.
export const waiting = (saved) => (saved.pending?.length ? ` It has not been confirmed by ${saved.pending.join(", ")} yet.` : "");

// told renders warnings or errors, each with an excerpt from the spec.
export function told(list, document) {
  const lines = readable(document);
  return el("ul", { class: "told" }, list.map((p) => {
    const at = p.path?.startsWith("$") ? find(lines, p.path) : -1;
    return el("li", {}, p.path && el("code", {}, p.path), " ", p.message,
      at >= 0 && el("pre", { "aria-label": "excerpt from the file" }, lines.slice(Math.max(0, at - 1), at + 3).map((line, i) => {
        const n = Math.max(0, at - 1) + i;
        return el("div", { class: n === at ? "here" : "" }, `${String(n + 1).padStart(4)}  ${line.slice(0, 200)}`);
      })));
  }));
}
