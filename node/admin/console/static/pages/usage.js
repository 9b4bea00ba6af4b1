import { get } from "../api.js";
import { el, table } from "../dom.js";
import { number } from "../text.js";

// usage shows recorded usage: monthly for an API or product, or daily for one consumer.
export async function usage(key, caller) {
  const from = new Date();
  from.setUTCDate(1);
  from.setUTCMonth(from.getUTCMonth() - (caller ? 1 : 11));
  const query = new URLSearchParams({ domain: key, by: caller ? "day" : "month", from: from.toISOString().slice(0, 10), ...(caller ? { caller } : {}) });
  const { groups, warnings = [], incomplete } = await get("/v1/usage?" + query).catch((error) => {
    if (error.status !== 404) throw error;
    return { groups: [] }; // an older node has no usage route
  });
  const messages = warnings.map((w) => w.message);
  if (incomplete) messages.push("this node is still copying usage records from other nodes, so some usage may be missing");
  if (groups.length === 0) return "";
  const lost = groups.some((g) => g.lost) ? [{ title: "Possibly used on failed nodes", number: true, cell: (g) => number(g.lost) }] : [];
  return el("section", { class: "card" }, table(caller ? `Daily usage for ${caller}` : "Usage by month", [
    { title: caller ? "Day" : "Month", cell: (g) => g.key },
    { title: "Units", number: true, cell: (g) => number(g.units) },
    ...(groups.some((g) => g.prepaid) ? [{ title: "Prepaid units", number: true, cell: (g) => number(g.prepaid ?? 0) }] : []),
    ...lost,
  ], groups.reverse()), messages.map((message) => el("p", { class: "warn" }, `Warning: ${message}.`)));
}
