import { get } from "../api.js";
import { el, paged, put, table } from "../dom.js";
import { scope } from "../quota.js";
import { amount, callerOf, customerLink, link, when, windowOf } from "../text.js";
import { nearest } from "./overview.js";

// told describes an event.
export function told(e) {
  if (e.type === "keyExpiring") return `The API key ${e.keyPrefix}… of ${e.consumer} expires on ${when(e.expiresAt)}`;
  if (e.type === "lowBalance") return `The balance of ${e.consumer} is ${amount(e, e.balance)}, which is below ${amount(e, e.lowBalance)}`;
  if (e.type === "lostUnits" && e.window) return `A ${e.target ? "spending cap" : "quota"} has lost ${amount(e, e.lost)} with failed nodes`;
  if (e.type === "lostUnits") return `The prepaid units that were lost with failed nodes have reached ${amount(e, e.lost)}`;
  if (e.type !== "quotaAlert") return `A quota by ${e.by} has more callers than maxCallers, so new ones share a counter`;
  const whose = e.consumer ? `the consumer ${e.caller}` : e.caller ? `${e.caller} (${e.by})` : e.by ? callerOf(e.by) : "all callers";
  return e.percent >= 100 ? `The quota for ${whose} is exhausted, with ${amount(e, e.used)} used` : `The quota for ${whose} is ${e.percent}% used`;
}

// pageOf returns the address of the page on which to act on an event.
export const pageOf = (e) => (e.consumer ? customerLink(e.product ?? e.domain, e.consumer) : link(e.domain, e.type === "lostUnits" && !e.window ? "consumers" : "quotas"));

// full lists the APIs with a nearly exhausted quota, whose alert may predate the node's start.
const full = ({ domains }) => domains.filter((d) => d.callers || d.problems.some((p) => ["quotaExhausted", "quotaNearEnd"].includes(p.kind)));

// events lists recent and live events.
export async function events({ signal }) {
  const view = el("section", { class: "card" }), now = el("div");
  let list;
  async function draw() {
    const [all, near] = await Promise.all([get("/v1/events/recent", { signal }), get("/v1/overview", { signal }).then(full)]);
    put(now, near.length > 0 && el("section", { class: "card" }, table("Quotas that are nearly exhausted", [
      { title: "API", cell: (d) => el("a", { href: link(d.key, "quotas") }, d.key) },
      { title: "Used", cell: nearest },
      { title: "Resets", cell: (d) => when(d.quota.windowEndsAt) },
    ], near)));
    if (list && all.length > 0) return list.update(all);
    list = all.length > 0 && paged("an event", all, (e) => [e.domain, e.endpoint, told(e), when(e.at * 1000)].join(" "), (rows) => table("Events since this node started, latest first", [
      { title: "API", cell: (e) => el("a", { href: pageOf(e) }, e.domain) },
      { title: "Time", cell: (e) => when(e.at * 1000) },
      { title: "What happened", cell: (e) => el("span", { class: e.percent >= 100 ? "bad" : "warn" }, told(e), e.shadow && " (shadow mode: never rejects)") },
      { title: "Applies to", cell: (e) => (e.keyPrefix ? "one key" : e.lowBalance ? "one balance" : e.lost ? "all balances" : scope(e)) },
      { title: "Used", cell: (e) => (e.keyPrefix || e.lowBalance || e.lost ? "–" : `${amount(e, e.used)} of ${amount(e, e.maxUsageQuota)} in ${windowOf(e.window)}`) },
      { title: "Resets", cell: (e) => when(e.windowEndsAt) },
    ], rows));
    put(view, list || el("p", {}, "No quota has reached an alert threshold since this node started."));
  }
  let drawn = draw(); // an event that arrives during a draw causes another one
  window.addEventListener("tollgate", () => { drawn = drawn.then(draw).catch(() => {}); }, { signal });
  await drawn;
  return el("div", {}, el("h1", {}, "Events"), now, view);
}
