import { el, paged, table } from "../dom.js";
import { link, named, number } from "../text.js";
import { consumers } from "./consumers.js";
import { quotas } from "./quotas.js";

// products lists the products, if any. live renders the deployed revision.
export const products = (list, live) => list.length > 0 && el("section", { class: "card" },
  paged("a product", list, (p) => [p.key, p.name, ...p.apis].join(" "), (rows) => table(`${number(list.length)} ${list.length === 1 ? "product" : "products"} (groups of APIs that share consumers and quotas)`, [
    { title: "Name", cell: (p) => el("a", { href: link(p.key) }, p.key) },
    { title: "Title", cell: (p) => named(p) || "–" },
    { title: "APIs", cell: (p) => p.apis.join(", ") },
    { title: "Draft", number: true, cell: (p) => p.draftRevision },
    { title: "Live", number: true, cell: live },
  ], rows)));

const some = 20; // the number of APIs shown at once

// product shows a product's APIs, quota usage, callers near their limits, and consumers.
export async function product(p, context) {
  const apis = p.domains.map((key) => el("a", { href: link(key) }, key)).flatMap((a, i) => (i === 0 ? [a] : [", ", a]));
  const missing = p.apis.filter((key) => !key.includes("*") && !p.domains.includes(key));
  return el("div", {},
    el("section", { class: "card" }, el("h2", {}, `${number(p.domains.length)} ${p.domains.length === 1 ? "API" : "APIs"}`),
      el("p", {}, apis.slice(0, 2 * some)), p.domains.length > some && el("details", {}, el("summary", {}, `${number(p.domains.length - some)} more`), apis.slice(2 * some)),
      p.apis.some((key) => key.includes("*")) && el("p", { class: "soft" }, `New APIs are included automatically if they match: ${p.apis.filter((key) => key.includes("*")).join(", ")}`),
      missing.length > 0 && el("p", { class: "warn" }, `These APIs do not exist yet: ${missing.join(", ")}`)),
    await context.part(quotas(p, context, true)),
    await context.part(consumers(p, context)));
}
